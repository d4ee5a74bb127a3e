// Adds hooks to the functions of Node.js and of libraries.
'use strict';

/** Calls `hook` with the arguments of each call of a method, ahead of the method. */
function before(object, name, hook) {
  const own = Object.getOwnPropertyDescriptor(object, name) && object[name];
  function value(...args) {
    hook.apply(this, args);
    return (own ?? Object.getPrototypeOf(object)[name]).apply(this, args);
  }
  Object.defineProperty(object, name, { value, writable: true, configurable: true });
}

/** Replaces a method with `hook`, which gets a function that makes the original call, and then the arguments. */
function around(object, name, hook) {
  const own = Object.getOwnPropertyDescriptor(object, name) && object[name];
  function value(...args) {
    return hook(() => (own ?? Object.getPrototypeOf(object)[name]).apply(this, args), ...args);
  }
  Object.defineProperty(object, name, { value, writable: true, configurable: true });
}

function ignoreError(action) {
  try {
    action();
  } catch {
    // Nothing depends on it.
  }
}

module.exports = { around, before, ignoreError };

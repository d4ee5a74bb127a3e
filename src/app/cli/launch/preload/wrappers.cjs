// Adds hooks to the functions of Node.js and of libraries. No other part replaces a function by itself.
'use strict';

/**
 * Replaces a method, if there is one. Each call goes to `apply`, with the original, `this` and the arguments.
 *
 * The wrapper is a proxy, so it has the original's name, length and other properties, such as those for `promisify`.
 */
function wrap(object, name, apply) {
  if (typeof object[name] !== 'function') return;
  const own = Object.getOwnPropertyDescriptor(object, name);
  // The bot may still change a method that the object inherits.
  const applyInherited = (_, self, args) => apply(Object.getPrototypeOf(object)[name], self, args);
  const value = new Proxy(object[name], { apply: own ? apply : applyInherited });
  Object.defineProperty(object, name, { value, writable: true, configurable: own?.configurable ?? true });
}

/** Calls `hook` with the arguments of each call of a method, ahead of the method. */
function before(object, name, hook) {
  wrap(object, name, (original, self, args) => {
    hook.apply(self, args);
    return Reflect.apply(original, self, args);
  });
}

/** Replaces a method with `hook`, which gets a function that makes the original call, and then the arguments. */
function around(object, name, hook) {
  wrap(object, name, (original, self, args) => hook(() => Reflect.apply(original, self, args), ...args));
}

function ignoreError(action) {
  try {
    action();
  } catch {
    // Nothing depends on it.
  }
}

module.exports = { around, before, ignoreError, wrap };

/** Answers a message with `send`, and tells the test when the request begins and ends. */
export async function answer(id, send) {
  console.log('an answer begins');
  await send({ content: `read ${id}` });
  console.log('an answer has ended');
}

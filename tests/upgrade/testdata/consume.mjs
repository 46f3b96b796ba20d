// node consume.mjs MODULE URL TOPIC COUNT: prints key=value for the first COUNT messages of a topic.
const [module, url, topic, count] = process.argv.slice(2);
const { connect } = await import(module);

const mq = await connect(url);
let left = Number(count);
await mq.subscribe(topic, "web", (/** @type {{key: string, text(): string}} */ m) => {
  console.log(`${m.key}=${m.text()}`);
  if (--left === 0) mq.close();
});

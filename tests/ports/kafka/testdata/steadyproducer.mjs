// node steadyproducer.mjs MODULE URLS TOPIC publishes ten messages a second until it is killed.
const [module, urls, topic] = process.argv.slice(2);
const { connect } = await import(module);

const mq = await connect(urls.split(","), { reconnect: true });
setInterval(() => mq.publish(topic, "tick").catch(console.error), 100);

// node follow.mjs MODULE URLS VALUE: consumes topic t, reconnecting by itself, until a message is VALUE.
const [module, urls, wanted] = process.argv.slice(2);
const { connect } = await import(module);

const handle = (m) => {
  console.log(m.text());
  if (m.text() === wanted) process.exit(0);
};

for (;;) {
  let mq;
  try {
    mq = await connect(urls.split(","), { reconnect: false });
    await mq.subscribe("t", "pages", handle);
    console.log("consuming");
    console.error(await mq.closed);
  } catch (err) {
    console.error(err);
  } finally {
    mq?.close();
  }
  await new Promise((again) => setTimeout(again, 1000));
}

# A topic with a work queue, and a user for each side of it.
topics:
  orders:
    partitions: 4
    retention: 7d
    groups:
      billing: {shared: true, max-attempts: 10}
users:
  shop:
    publish: [orders]
    consume: [orders]
    groups: []
  billing:
    consume: [orders]
    groups: [billing]

# A workload for the OpenMessaging Benchmark: the tail under a steady load on many partitions, for hosts with NVMe.
name: 1 KiB at 50,000/s on 1,000 partitions

topics: 1
partitionsPerTopic: 1000
# Without keys, the producer would fill one partition at a time.
keyDistributor: KEY_ROUND_ROBIN

messageSize: 1024
useRandomizedPayloads: true
randomBytesRatio: 1
randomizedPayloadPoolSize: 1000

producersPerTopic: 4
producerRate: 50000
subscriptionsPerTopic: 1
consumerPerSubscription: 4

warmupDurationMinutes: 2
testDurationMinutes: 10

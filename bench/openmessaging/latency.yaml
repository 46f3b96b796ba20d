# A workload for the OpenMessaging Benchmark: latency at a rate so low that most messages get a flush of their own.
name: 1 KiB at 1,000/s on 4 partitions

topics: 1
partitionsPerTopic: 4
# Without keys, the producer would fill one partition at a time.
keyDistributor: KEY_ROUND_ROBIN

messageSize: 1024
useRandomizedPayloads: true
randomBytesRatio: 1
randomizedPayloadPoolSize: 1000

producersPerTopic: 1
producerRate: 1000
subscriptionsPerTopic: 1
consumerPerSubscription: 1

warmupDurationMinutes: 2
testDurationMinutes: 10

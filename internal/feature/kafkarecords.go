package feature

// KafkaRecords adds the record flags that the Kafka listener sets, and the excess headers of package batch.
var KafkaRecords = Feature{"kafka-records", 3, "Kafka batches keep their timestamp type, and headers above 64 KiB"}

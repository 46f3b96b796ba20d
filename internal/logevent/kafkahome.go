package logevent

// Events of a Kafka cluster of several replica groups.
var (
	KafkaGroupSilent = define("kafka.replica_group_silent", "This leader has not heard from another replica group of "+
		"its Kafka cluster for 3 s, and tells Kafka clients that its partitions have no leader. If that group is up, "+
		"check the network between the two, and that both have the same home_token_file.")
	KafkaGroupHeard = define("kafka.replica_group_heard",
		"This leader hears again from a replica group of its Kafka cluster that was silent.")
	KafkaForwardFailed = define("kafka.forward_failed", "A secondary closed a Kafka connection because the home did "+
		"not serve its request. If this repeats, check that the home has the same users in its auth file.")
	KafkaHomeRestored = define("kafka.home_restored", "This replica group was restored from a backup of the home, and "+
		"lists no partitions to Kafka clients until it replaces the original. Run mortarctl groups update --restored.")
	KafkaProducerResumed = define("kafka.producer_resumed", "An idempotent Kafka producer continues in a partition "+
		"that was restored from a backup. What it wrote there after the backup is lost; publish that again if you can.")
	KafkaJoinNotStored = define("kafka.join_not_stored", "kafka-member.json in the data directory cannot be written. "+
		"The replica group cannot join a Kafka cluster until it can. Check the disk's free space and permissions.")
	ControlKafkaAdopted = define("control.kafka_cluster_adopted", "The controller copied the members of the Kafka "+
		"cluster from a replica group, because etcd had none or older ones.")
)

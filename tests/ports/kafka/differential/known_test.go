package differential

// The situations that generators name and that known refers to.
const (
	aboveKafkasDefaultLimit = "batch above 1 MiB"
	autoCreation            = "automatic creation"
	brokerConfig            = "broker config"
	deletedLargestTimestamp = "largest timestamp deleted"
	emptyGroupID            = "empty group id"
	futureTimestamp         = "timestamp a day ahead"
	groupNamedTwice         = "group named twice"
	hugeHeader              = "headers above 64 KiB"
	missingGroup            = "missing group"
	moreReplicasThanNodes   = "more replicas than nodes"
	noKeyOnCompactedTopic   = "no key on a compacted topic"
	oddDots                 = "odd dots"
	overtakenFetch          = "overtaken in its session"
	overtakingFetch         = "overtaking in its session"
	partitionTwice          = "partition named twice"
	repeatedSequence        = "repeated sequence"
	restartWithNewTopics    = "restart with new topics"
	sharedFetchLimit        = "small limit for several partitions"
	shortSessionTimeout     = "short session timeout"
	smallFetchLimit         = "small limit"
	subtractedAfterSpace    = "subtracted after a space"
	transactionalBatch      = "transactional batch"
	withoutReport           = "without a report of partitions"
	zstdInOldVersion        = "zstd in an old version"

	abortedByHand          = "aborted by hand"
	afterLateBatch         = "after a late batch"
	emptyTransactionalID   = "empty transactional id"
	endedTransaction       = "ended transaction"
	endOfReplacedEpoch     = "replaced epoch"
	oldEndOfEndedEpoch     = "ended epoch in the original protocol"
	initWhileOpen          = "open transaction"
	inTransaction          = "in a transaction"
	longTransactionTimeout = "long transaction timeout"
	otherTransactionalID   = "another transactional id"
	repeatedInTransaction  = "repeated in a transaction"
	staleInit              = "earlier epoch during a transaction"
	staleInitAfterEnd      = "earlier epoch after a transaction"
)

// Parts of patterns.
const (
	partitionCode = "Topics.Partitions.ErrorCode"
	batchesField  = "Topics.Partitions.Batches"
	configAPIs    = "CreateTopics|DescribeConfigs"
	configsField  = "(Topics|Resources).Configs"
	// notSetOnTopic is a config's source: a number in CreateTopics, and a name in DescribeConfigs.
	notSetOnTopic = "(3|4|5|DYNAMIC_DEFAULT_BROKER_CONFIG|STATIC_BROKER_CONFIG|DEFAULT_CONFIG)"
	element       = `\{.*\}`
	number        = `\d+`
)

// known is the list of the differences from Kafka. An entry about offsets, errors, transactions or groups says why no
// client can lose, repeat or skip a message through it, or else what it costs.
var known = []knownDifference{
	// What is not offered.
	{
		what:   "ApiVersions",
		kafka:  "all of Kafka's APIs and features",
		ours:   "fewer APIs, other ranges of versions, only the features for transactions and groups",
		reason: "Clients use what both sides have.",
		patterns: []pattern{
			{api: "ApiVersions", field: "ApiKeys|SupportedFeatures|FinalizedFeatures", kafka: element, ours: absent},
			{api: "ApiVersions", field: "ApiKeys.(Min|Max)Version", kafka: number, ours: number},
			{api: "ApiVersions", field: "FinalizedFeaturesEpoch", kafka: number, ours: number, arbitrary: true},
		},
	},
	{
		what:     "SASL on a listener that needs no login",
		kafka:    "ILLEGAL_SASL_STATE",
		ours:     "PLAIN is offered",
		reason:   "Clients can be given their tokens before the broker requires them. No message is involved.",
		patterns: []pattern{{api: "SASLHandshake", field: "ErrorCode", kafka: "34", ours: "0|33"}},
	},

	// Producing.
	{
		what:  "The default of `max.message.bytes`",
		kafka: "1 MiB",
		ours:  "16 MiB",
		reason: "Native clients have the same limit. A fetch returns its first batch whole, so no consumer stops " +
			"at a large one or skips it.",
		patterns: []pattern{
			{api: "Produce", situation: aboveKafkasDefaultLimit, field: partitionCode, kafka: "10", ours: "0"},
			{
				api: configAPIs, field: configsField + `\[max.message.bytes\].Value`,
				kafka: `"1048588"`, ours: `"16777088"`,
			},
		},
	},
	{
		what:   "zstd in Produce before version 7",
		kafka:  "UNSUPPORTED_COMPRESSION_TYPE",
		ours:   "stored",
		reason: "The batch is valid, and a producer's version says nothing about the consumers.",
		patterns: []pattern{
			{api: "Produce", situation: zstdInOldVersion, field: partitionCode, kafka: "76", ours: "0"},
		},
	},
	{
		what:   "The append time in the response to a repeated batch",
		kafka:  "the stored batch's largest timestamp",
		ours:   "none, with CreateTime",
		reason: "Clients only pass it to the application. The offset is the same as in Kafka.",
		patterns: []pattern{
			{
				api: "Produce", situation: repeatedSequence + "|" + repeatedInTransaction,
				field: "Topics.Partitions.LogAppendTime", kafka: number, ours: "-1",
			},
		},
	},
	{
		what:   "A partition named twice in one Produce",
		kafka:  "stores only the last batch, and confirms the partition",
		ours:   "stores both, and responds to each",
		reason: "Clients send one batch per partition. A confirmed message is never dropped.",
		patterns: []pattern{
			{
				api: "Produce", situation: partitionTwice, field: `Topics.Partitions\[0 \(2\)\]`,
				kafka: absent, ours: `\{Partition:0 ErrorCode:0 .*\}`,
			},
		},
	},

	// Fetching.
	{
		what:  "The producer id, epoch and sequence of a fetched batch",
		kafka: "the producer's",
		ours:  "-1",
		reason: "Consumers use the id only to drop aborted messages, which the broker does for them. None removes " +
			"duplicates by it.",
		patterns: []pattern{
			{api: "Fetch", field: batchesField + ".Producer", kafka: `"\d+/\d+/\d+"`, ours: `"-1/-1/-1"`},
		},
	},
	{
		what:  "A fetch session's next request, while its last one waits on another connection",
		kafka: "is served; the waiting one gets INVALID_FETCH_SESSION_EPOCH",
		ours:  "gets INVALID_FETCH_SESSION_EPOCH; the waiting one is served",
		reason: "Clients send one request of a session at a time. After that error they open a new session at the " +
			"same positions.",
		patterns: []pattern{
			{api: "Fetch", situation: overtakingFetch, field: "ErrorCode", kafka: "0", ours: "71"},
			{api: "Fetch", situation: overtakenFetch, field: "ErrorCode", kafka: "71", ours: "0"},
		},
	},
	{
		what:  "A fetch that reaches its size limit",
		kafka: "fills it in the order of the partitions",
		ours:  "may end earlier or read other partitions",
		reason: "A position moves only past returned batches, so the rest comes with a later fetch. " +
			"A fetch session or the client varies the order of partitions, so each gets its turn.",
		patterns: []pattern{
			{
				api: "Fetch", situation: smallFetchLimit, field: batchesField + `\[[1-9]\d*\]`,
				kafka: element, ours: absent,
			},
			{
				api: "Fetch", situation: sharedFetchLimit, field: batchesField,
				kafka: element + "|" + absent, ours: element + "|" + absent,
			},
		},
	},
	{
		what:   "Fetching a batch in which a record has more than 64 KiB of headers",
		kafka:  "compressed as it was sent",
		ours:   "uncompressed",
		reason: "Such a batch is stored in a form that native clients can read, and converted back.",
		patterns: []pattern{
			{api: "Fetch", situation: hugeHeader, field: batchesField + ".Attributes", kafka: "[1-4]", ours: "0"},
		},
	},
	{
		what:   "ListOffsets for the largest timestamp, after DeleteRecords has removed that record",
		kafka:  "the deleted record, until its segment is removed",
		ours:   "the largest among the remaining records",
		reason: "The offset can be fetched, so a seek to it causes no reset.",
		patterns: []pattern{{
			api: "ListOffsets", situation: deletedLargestTimestamp,
			field: "Topics.Partitions.(Offset|Timestamp|LeaderEpoch)", kafka: number, ours: "-1|" + number,
		}},
	},

	// Topics and configs.
	{
		what:   "Topic names such as `.a`, `a.` and `a..b`",
		kafka:  "created",
		ours:   "INVALID_TOPIC_EXCEPTION",
		reason: "Native names have dots only between other characters. **Cost:** such a topic needs another name.",
		patterns: []pattern{
			{api: "CreateTopics", situation: oddDots, field: "Topics.ErrorCode", kafka: "0", ours: "17"},
		},
	},
	{
		what:  "A `min.insync.replicas` above the number of nodes",
		kafka: "reported as it was set",
		ours:  "accepted with a warning in the log; the true figure is reported",
		reason: "`acks=all` waits for a majority of the nodes, and Kafka too caps the figure at the replication " +
			"factor.",
		patterns: []pattern{
			{api: configAPIs, field: configsField + `\[min.insync.replicas\].Value`, kafka: `"2"`, ours: `"1"`},
		},
	},
	{
		what:   "Metadata that creates a topic",
		kafka:  "UNKNOWN_TOPIC_OR_PARTITION at first",
		ours:   "the new topic",
		reason: "Clients retry that error until they get this response.",
		patterns: []pattern{
			{api: "Metadata", situation: autoCreation, field: "Topics.ErrorCode", kafka: "3", ours: "0"},
		},
	},
	{
		what:     "The id of a topic that is only validated",
		kafka:    "a random one",
		ours:     "none",
		reason:   "No such topic exists.",
		patterns: []pattern{{api: "CreateTopics", field: "Topics.TopicID", kafka: `"validated\d+#1"`, ours: `""`}},
	},
	{
		what:   "The configs in the response to CreateTopics",
		kafka:  "spelled as in the request",
		ours:   "spelled as DescribeConfigs spells them, such as `false` for `FALSE`",
		reason: "Both responses have the stored value.",
		patterns: []pattern{
			{
				api: "CreateTopics", field: configsField + ".Value",
				kafka: `"(FALSE|delete, compact| 86400000 )"`, ours: `"(false|delete,compact|86400000)"`,
			},
		},
	},
	{
		what:   "Subtracting `compact` from a `cleanup.policy` of `delete, compact`",
		kafka:  "reports success but keeps the item, because of the space",
		ours:   "removes the item",
		reason: "Both brokers describe that policy without the space, so a client cannot tell that it is there.",
		patterns: []pattern{{
			api: "DescribeConfigs", situation: subtractedAfterSpace, field: configsField + `\[cleanup.policy\].Value`,
			kafka: `"delete,compact"`, ours: `"delete"`,
		}},
	},
	{
		what:   "The default of `retention.ms`",
		kafka:  "7 days",
		ours:   "no limit",
		reason: "Nothing is deleted unless somebody asks for it.",
		patterns: []pattern{
			{api: configAPIs, field: configsField + `\[retention.ms\].Value`, kafka: `"604800000"`, ours: `"-1"`},
		},
	},
	{
		what:   "Describing configs",
		kafka:  "all, with the broker configs that they derive from",
		ours:   "those that are set or have an effect, without synonyms",
		reason: "Kafka's other configs and their layers of defaults mean nothing here.",
		patterns: []pattern{
			{
				api: configAPIs, field: configsField,
				kafka: `\{.* Source:` + notSetOnTopic + ` IsSensitive.*\}`, ours: absent,
			},
			{api: configAPIs, field: configsField + ".Source", kafka: notSetOnTopic, ours: "5|DEFAULT_CONFIG"},
			{api: "DescribeConfigs", field: configsField + ".ConfigSynonyms", kafka: element, ours: absent},
		},
	},
	{
		what:   "Broker configs",
		kafka:  "typed; some can be changed",
		ours:   "strings; a change gets POLICY_VIOLATION",
		reason: "They report mortard's configuration file. Producers and consumers do not change them.",
		patterns: []pattern{
			{
				api: "DescribeConfigs", situation: brokerConfig, field: configsField + ".ConfigType",
				kafka: "BOOLEAN|INT", ours: "STRING",
			},
			{
				api: "IncrementalAlterConfigs", situation: brokerConfig, field: "Resources.ErrorCode",
				kafka: "0", ours: "44",
			},
		},
	},
	{
		what:   "DescribeLogDirs",
		kafka:  "the batches' sizes and the disk's capacity",
		ours:   "the files' sizes; no capacity",
		reason: "The storage format is another one. The metrics have the free space.",
		patterns: []pattern{
			{api: "DescribeLogDirs", field: "Dirs.Topics.Partitions.Size", kafka: number, ours: number},
			{
				api: "DescribeLogDirs", field: "Dirs.(Total|Usable)Bytes",
				kafka: number, ours: "-1|" + number, arbitrary: true,
			},
		},
	},

	// Groups.
	{
		what:  "A static member restarts with other topics",
		kafka: "it gets its old partitions",
		ours:  "the group rebalances",
		reason: "Otherwise nobody would read the new topics. **Cost:** one rebalance, which repeats uncommitted " +
			"messages as any does.",
		patterns: []pattern{
			{api: "JoinGroup", situation: restartWithNewTopics, field: "Generation", kafka: "1", ours: "2"},
			{api: "JoinGroup", situation: restartWithNewTopics, field: "SkipAssignment", kafka: "true", ours: "false"},
		},
	},
	{
		what:   "The client id of a static member that has restarted",
		kafka:  "that of its first process",
		ours:   "the current one",
		reason: "It is only displayed. Fencing uses the member id and instance id.",
		patterns: []pattern{
			{
				api: "DescribeGroups", field: `Groups.Members\[static\d+#([2-9]|\d\d+)\].ClientID`,
				kafka: `"m\d+"`, ours: `"m\d+"`,
			},
		},
	},
	{
		what:  "A session timeout from 1 to 6 seconds",
		kafka: "INVALID_SESSION_TIMEOUT, by default",
		ours:  "accepted",
		reason: "Kafka can be configured likewise. **Cost:** a member that pauses that long is removed, and its " +
			"uncommitted messages are repeated.",
		patterns: []pattern{
			{api: "JoinGroup", situation: shortSessionTimeout, field: "ErrorCode", kafka: "26", ours: "79"},
		},
	},
	{
		what:  "A member's ConsumerGroupHeartbeat or OffsetCommit version 9 for a group that does not exist",
		kafka: "GROUP_ID_NOT_FOUND",
		ours:  "UNKNOWN_MEMBER_ID; ILLEGAL_GENERATION, as in earlier versions",
		reason: "Nothing is stored. The consumer joins again and looks up its offsets, as it must after a restore " +
			"from a backup that is older than its group.",
		patterns: []pattern{
			{api: "ConsumerGroupHeartbeat", situation: missingGroup, field: "ErrorCode", kafka: "69", ours: "25"},
			{api: "OffsetCommit", situation: missingGroup, field: partitionCode, kafka: "69", ours: "22"},
		},
	},
	{
		what:   "The default heartbeat interval of the [consumer protocol](kafka.md#the-consumer-protocol)",
		kafka:  "5 s",
		ours:   "1 s",
		reason: "Partitions move sooner. The session timeout is the same.",
		patterns: []pattern{
			{api: "ConsumerGroupHeartbeat", field: "HeartbeatIntervalMillis", kafka: "5000", ours: "1000"},
		},
	},
	{
		what:   "An assignment that its member has not reported yet",
		kafka:  "sent once",
		ours:   "repeated in each response",
		reason: "Clients ignore an assignment that they already have. One that missed a response still gets it.",
		patterns: []pattern{
			{
				api: "ConsumerGroupHeartbeat", situation: withoutReport, field: "Assignment",
				kafka: "null", ours: element,
			},
		},
	},
	{
		what:  "An empty group id",
		kafka: "may have offsets, though no members",
		ours:  "INVALID_GROUP_ID",
		reason: "Metrics and grants need a name. **Cost:** such a consumer fails until it has one. It gets an " +
			"error, so it does not reset its position.",
		patterns: []pattern{
			{
				api: "DescribeGroups|OffsetFetch", situation: emptyGroupID, field: "(.*[.])?ErrorCode",
				kafka: "0", ours: "24",
			},
			{api: "DeleteGroups", situation: emptyGroupID, field: "Groups.ErrorCode", kafka: "69", ours: "24"},
		},
	},
	{
		what:   "A group named twice in DescribeGroups or OffsetFetch",
		kafka:  "listed twice",
		ours:   "listed once",
		reason: "It bounds the response. Clients look groups up by name.",
		patterns: []pattern{
			{
				api: "DescribeGroups|OffsetFetch", situation: groupNamedTwice, field: `Groups\[\w+ \(2\)\]`,
				kafka: element, ours: absent,
			},
		},
	},

	// Transactions.
	{
		what:  "The end of a transaction",
		kafka: "a marker takes an offset in each partition; consumers drop aborted messages",
		ours: "no marker takes an offset, though a record of many aborts can; the broker leaves aborted messages " +
			"out for `read_committed`",
		reason: "Consumers get the same messages. A fetch ends a gap with a control batch, so Streams and Connect " +
			"reach the end offset. **Cost:** offsets differ from Kafka's, and a transaction delays consumers " +
			"from when it adds the partition, not from its first batch.",
		patterns: []pattern{
			{
				api: "Produce", situation: inTransaction + "|" + repeatedInTransaction,
				field: "Topics.Partitions.BaseOffset", kafka: number, ours: number,
			},
		},
	},
	{
		what:   "A transactional batch or offset in a request with another transactional id",
		kafka:  "checks the id only at the transaction's first write to a partition",
		ours:   "INVALID_PRODUCER_ID_MAPPING",
		reason: "Grants are checked for the id in the request. Clients send their own, and nothing is stored.",
		patterns: []pattern{
			{
				api: "Produce|TxnOffsetCommit", situation: otherTransactionalID, field: partitionCode,
				kafka: "0|12|22|25|45|47|82", ours: "49",
			},
		},
	},
	{
		what:   "The next batch, after one was repeated between two transactions of the original protocol",
		kafka:  "OUT_OF_ORDER_SEQUENCE_NUMBER",
		ours:   "stored",
		reason: "It has the next sequence, and the repeated one is not stored again.",
		patterns: []pattern{
			{api: "Produce", situation: afterLateBatch, field: partitionCode, kafka: "45", ours: "0"},
		},
	},
	{
		what:   "InitProducerId during a transaction",
		kafka:  "CONCURRENT_TRANSACTIONS until it is aborted",
		ours:   "responds when it is aborted",
		reason: "Clients retry that error until they get this response. The earlier producer is fenced in both.",
		patterns: []pattern{
			{api: "InitProducerID", situation: initWhileOpen, field: "ErrorCode", kafka: "51", ours: "0"},
		},
	},
	{
		what:  "InitProducerId that names an earlier epoch, once the current one has begun a transaction",
		kafka: "aborts that transaction, or forgets its outcome",
		ours:  "changes nothing; PRODUCER_FENCED after an abort",
		reason: "The request is a delayed copy or comes from a fenced producer. The transaction still ends as a " +
			"whole.",
		patterns: []pattern{
			{api: "InitProducerID", situation: staleInit, field: "ErrorCode", kafka: "51", ours: "0|47|90"},
			{api: "InitProducerID", situation: staleInitAfterEnd, field: "ErrorCode", kafka: "0", ours: "47|90"},
			{api: "EndTxn", situation: staleInit, field: "ErrorCode", kafka: "47|48|90", ours: "0"},
		},
	},
	{
		what:   "EndTxn before version 5, from the epoch that ended with the last transaction",
		kafka:  "PRODUCER_FENCED",
		ours:   "succeeds if it names the actual outcome",
		reason: "The response is true, and nothing changes. Older clients can abort after a timeout.",
		patterns: []pattern{
			{api: "EndTxn", situation: oldEndOfEndedEpoch, field: "ErrorCode", kafka: "47|90", ours: "0"},
		},
	},
	{
		what:   "EndTxn version 5 from the previous epoch, after a transaction in the original protocol",
		kafka:  "taken for a retry of that transaction's end",
		ours:   "PRODUCER_FENCED",
		reason: "Nothing changes, and no producer is told the outcome of another's transaction.",
		patterns: []pattern{
			{api: "EndTxn", situation: endOfReplacedEpoch, field: "ErrorCode", kafka: "0|48", ours: "90"},
		},
	},
	{
		what:   "A transaction timeout from 15 minutes to 24 hours",
		kafka:  "INVALID_TRANSACTION_TIMEOUT, by default",
		ours:   "accepted",
		reason: "Flink's default is an hour. **Cost:** an abandoned transaction delays consumers that long.",
		patterns: []pattern{
			{api: "InitProducerID", situation: longTransactionTimeout, field: "ErrorCode", kafka: "50", ours: "0"},
		},
	},
	{
		what:  "An empty transactional id in InitProducerId",
		kafka: "INVALID_REQUEST",
		ours:  "taken for none",
		reason: "Earlier releases accept it. The producer is idempotent, and its transactional requests are " +
			"refused.",
		patterns: []pattern{
			{api: "InitProducerID", situation: emptyTransactionalID, field: "ErrorCode", kafka: "42", ours: "0"},
		},
	},
	{
		what:   "DescribeTransactions",
		kafka:  "keeps the start time of a transaction that has ended",
		ours:   "has it only while the transaction is open",
		reason: "Tools only display it. Producers and consumers do not ask.",
		patterns: []pattern{{
			api: "DescribeTransactions", situation: endedTransaction, field: "TransactionStates.StartTimestamp",
			kafka: number, ours: "-1",
		}},
	},
	{
		what:  "DescribeProducers",
		kafka: "every recent producer, with its last sequence and timestamp",
		ours:  "those with an open transaction, with its start time and no sequence",
		reason: "Tools use it to find open transactions, which are all listed. Producers do not recover sequences " +
			"from it.",
		patterns: []pattern{
			{
				api: "DescribeProducers", situation: endedTransaction, field: "Topics.Partitions.ActiveProducers",
				kafka: element, ours: absent,
			},
			{
				api: "DescribeProducers", kafka: "-?" + number, ours: "-?" + number,
				field: "Topics.Partitions.ActiveProducers.(LastSequence|LastTimestamp|CoordinatorEpoch)",
			},
		},
	},
	{
		what:  "`kafka-transactions abort`",
		kafka: "aborts in one partition; the producer can commit the rest",
		ours:  "aborts the whole transaction, as its timeout would",
		reason: "A transaction stays atomic. **Cost:** its commit fails, and the application must send all of it " +
			"again.",
		patterns: []pattern{
			{api: "EndTxn", situation: abortedByHand, field: "ErrorCode", kafka: "0", ours: "47|48|90"},
		},
	},
}

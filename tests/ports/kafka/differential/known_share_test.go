package differential

// The situations of share groups that knownOfShareGroups refers to.
const (
	missingShareGroup  = "missing share group"
	neverAcquired      = "record that was never acquired"
	finishedRecord     = "finished record"
	afterAcknowledging = "after acknowledging"
)

func init() { known = append(known, knownOfShareGroups...) }

var knownOfShareGroups = []knownDifference{
	{
		what: "ApiVersions: `share.version`", kafka: "2", ours: "1",
		reason: "Share consumers work with either. Dead letters go to `$dlq.<group>`, not to a configured topic.",
		patterns: []pattern{{
			api: "ApiVersions", field: `(Supported|Finalized)Features\[share.version\].M(in|ax)Version(Level)?`,
			kafka: "2", ours: "1",
		}},
	},
	{
		what:   "ShareGroupHeartbeat, ShareGroupDescribe",
		kafka:  "stored epochs; a heartbeat every 5 s",
		ours:   "epochs that restart when the group is empty or the leader changes; a heartbeat every second",
		reason: "Clients only send their epoch back. Records belong to share sessions, which do not depend on it.",
		patterns: []pattern{
			{api: "ShareGroupHeartbeat", field: "MemberEpoch", kafka: number, ours: number, arbitrary: true},
			{api: "ShareGroupHeartbeat", field: "HeartbeatIntervalMillis", kafka: "5000", ours: "1000"},
			{
				api: "ShareGroupDescribe", field: "Groups.(Group|Assignment|Members.Member)Epoch",
				kafka: number, ours: number, arbitrary: true,
			},
		},
	},
	{
		what: "ShareGroupHeartbeat of a member whose group does not exist", kafka: "GROUP_ID_NOT_FOUND",
		ours:   "UNKNOWN_MEMBER_ID",
		reason: "The member joins again, as it does after a change of leader.",
		patterns: []pattern{
			{api: "ShareGroupHeartbeat", situation: missingShareGroup, field: "ErrorCode", kafka: "69", ours: "25"},
		},
	},
	{
		what: "ShareFetch", kafka: "the stored batches that contain the acquired records",
		ours: "only the acquired records, without a leader epoch, and compressed again if they are many",
		reason: "Clients drop the records that they have not acquired. The test compares the others one by one. " +
			"Workers that divide a large batch do not each receive all of it.",
		patterns: []pattern{{
			api: "ShareFetch", kafka: ".*", ours: ".*",
			field: batchesField + ".(FirstOffset|LastOffset|LeaderEpoch|Attributes|Timestamp|Messages.*)",
		}},
	},
	{
		what:   "ShareFetch, ShareAcknowledge: the current leader, without an error about the leader",
		kafka:  "node 0 and epoch 0",
		ours:   "-1",
		reason: "Clients read it only with such an error.",
		patterns: []pattern{{
			api: "Share(Fetch|Acknowledge)", field: "Topics.Partitions.CurrentLeader.Leader(ID|Epoch)",
			kafka: "0|1000", ours: "-1",
		}},
	},
	{
		what:  "ShareAcknowledge of a record that the member does not hold",
		kafka: "success below the start offset, INVALID_REQUEST above the acquired records",
		ours:  "INVALID_RECORD_STATE",
		reason: "A worker whose lock has expired learns that its record went to another one or became a dead " +
			"letter. Clients report the error and continue. **Cost:** the partition's other acknowledgements in " +
			"that request fail too, as they do in Kafka while the record is unfinished, and are delivered again.",
		patterns: []pattern{
			{api: "ShareAcknowledge", situation: finishedRecord, field: partitionCode, kafka: "0", ours: "121"},
			{api: "ShareAcknowledge", situation: neverAcquired, field: partitionCode, kafka: "42", ours: "121"},
		},
	},
	{
		what: "DescribeShareGroupOffsets", kafka: "the start offset before the latest acknowledgement",
		ours:   "the first unfinished record",
		reason: "Only tools show it, and the lag is the same.",
		patterns: []pattern{{
			api: "DescribeShareGroupOffsets", situation: afterAcknowledging,
			field: "Groups.Topics.Partitions.StartOffset", kafka: number, ours: number,
		}},
	},
}

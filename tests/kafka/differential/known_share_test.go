package differential

// The situations of share groups that knownOfShareGroups refers to.
const (
	missingShareGroup = "missing share group"
	neverAcquired     = "record that was never acquired"
	finishedRecord    = "finished record"
)

func init() { known = append(known, knownOfShareGroups...) }

var knownOfShareGroups = []knownDifference{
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
		ours: "only the acquired records, uncompressed and without a leader epoch",
		reason: "Clients drop the records that they have not acquired. The test compares the others one by one. " +
			"**Cost:** more traffic for compressed topics.",
		patterns: []pattern{{
			api: "ShareFetch", kafka: ".*", ours: ".*",
			field: batchesField + ".(FirstOffset|LastOffset|LeaderEpoch|Attributes|Timestamp|Messages.*)",
		}},
	},
}

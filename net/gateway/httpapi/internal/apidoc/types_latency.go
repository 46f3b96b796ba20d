package apidoc

var latencyTypes = map[string]goType{
	"diagnosis.LatencyReport": {about: "The latency of an interval, and its cause"},
	"diagnosis.Percentiles":   {about: "The durations of some events, to within a quarter; all 0 if there were none"},
	"diagnosis.PublishStages": {about: "The stages of a publish. `flush` and `quorum` overlap"},
	"diagnosis.NodeLatency":   {about: "What one node measured in the interval"},
	"diagnosis.MissingNode":   {about: "A node without figures for the interval"},
	"diagnosis.TopicLatency":  {about: "The publish requests to a topic in the interval"},

	"diagnosis.Wait":         {about: "Something that held or refused messages in the interval"},
	"diagnosis.WaitCounters": {about: "What a node knows of the waits that no latency histogram shows"},
	"diagnosis.HeldMessages": {about: "The longest wait of a group's messages for one reason"},
	"sendwait.SendCount":     {about: "How long a client's messages waited to be written to its socket, for one reason"},
	"waits.WaitCount":        {about: "The waits or refusals of one kind since the process started"},

	"diagnosis.LatencyWarning":    {about: "A problem of a node, whether or not it delays clients"},
	"diagnosis.ShardDiskStalls":   {about: "A shard's stalled journal writes in the interval"},
	"diagnosis.DiskStallCounters": {about: "A shard's stalled journal writes, including one in progress"},

	"diagnosis.NodeWork":     {about: "One kind of background work in the interval"},
	"diagnosis.WorkCounters": {about: "One kind of background work since the process started"},

	"diagnosis.LatencyCounters":  {"A node's counts and times since it started", fields{"started_at": timestamp}},
	"diagnosis.CPUCounters":      {about: "How the process got its CPU time. Figures that the kernel lacks are 0"},
	"diagnosis.FollowerCounters": {about: "What this node measured of a follower while it led"},
	"diagnosis.LeaseCounters":    {about: "How often a node has lost its leader lease since the process started"},
	"diagnosis.TopicCounters":    {about: "The publish requests to a topic"},
	"stat.Distribution": {"A histogram of durations", fields{
		"counts": doc("The events in each bucket. The first ends at 25 µs, each doubling after it has four buckets " +
			"of equal width, and the last has no end"),
		"sum_us": doc("The sum of all durations"),
	}},
}

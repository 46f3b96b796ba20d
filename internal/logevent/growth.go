package logevent

// PartitionsAdded is the event of a topic's growth.
var PartitionsAdded = define("topic.partitions_added",
	"Partitions were added to a topic. A key may now map to another partition than its earlier messages.")

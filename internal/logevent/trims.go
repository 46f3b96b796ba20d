package logevent

// MessagesLost is logged for each affected partition when a node begins to lead.
var MessagesLost = define("storage.messages_lost", "The metadata shows that a partition had compacted or delayed "+
	"messages that this node lacks, because it lost a journal or continues alone. Restore a backup, or publish them "+
	"again. If reads fail, purge the partition up to the sequence in the record, which also removes the intact "+
	"messages before it.")

// TopicRecovered is logged once for each such topic.
var TopicRecovered = define("storage.topic_recovered", "A node that continues alone has messages of a topic whose "+
	"creation it never received. They are now in the topic `recovered-ID`, with default settings. Read what you need, "+
	"then delete it.")

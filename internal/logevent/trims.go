package logevent

// MessagesLost is logged for each affected partition when a node begins to lead.
var MessagesLost = define("storage.messages_lost", "This node may lack messages of a partition, because it lost a "+
	"journal or continues alone. They are compacted or delayed ones, or the newest ones if the record has `after`. "+
	"Restore a backup, or publish them again. If reads fail, purge the partition up to the sequence `before`, which "+
	"also removes the intact messages before it.")

// TopicRecovered is logged once for each such topic.
var TopicRecovered = define("storage.topic_recovered", "A node that continues alone has messages of a topic whose "+
	"creation it never received. They are now in the topic `recovered-ID`, with default settings. Read what you need, "+
	"then delete it.")

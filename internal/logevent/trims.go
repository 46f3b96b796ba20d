package logevent

// MessagesLost is logged for each affected partition when a node begins to lead.
var MessagesLost = define("storage.messages_lost", "The metadata shows that a partition had compacted or delayed "+
	"messages that this node lacks, because it lost a journal or continues alone. Restore a backup, or publish them "+
	"again. If reads fail, purge the partition up to the sequence in the record, which also removes the intact "+
	"messages before it.")

package logevent

// TornEndCut is logged by a start that finds the ends of its files by scanning them.
var TornEndCut = define("storage.torn_end_cut",
	"A file ended in an incomplete record, which the journal could not supply. The record was cut off.")

package logevent

// Events of the index by key and message id.
var (
	KeyIndexUnusable    = define("index.unusable", "A key index file is damaged, missing or does not match its segment. Searches scan that segment until the broker has rebuilt the file.")
	KeyIndexWriteFailed = define("index.write_failed", "A key index file could not be written. Searches stay correct but may scan; check the disk.")
	KeyIndexReadFailed  = define("index.read_failed", "A segment could not be read to index its keys. The broker retries; check the disk.")
	KeyIndexStopped     = define("index.stopped", "A stored batch could not be decoded, so the rest of its segment is not indexed. Inspect the segment with mortarmq dump.")
)

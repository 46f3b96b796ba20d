package logevent

// Events of online backups.
var (
	BackupAbandoned = define("backup.abandoned", "A backup client sent no request for a minute, so the broker released its cut and retention removes files again.")
	WritesFenced    = define("backup.fenced", "A final backup has fenced this broker, which refuses writes until `mortarmq backup unfence`. Logged again at each start and election.")
	WritesUnfenced  = define("backup.unfenced", "The write fence was lifted.")
)

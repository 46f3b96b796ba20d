package logevent

import "strings"

// Events of a program's own output.
var (
	LogDropped = define("log.dropped", "Log records were lost because standard error was not read fast enough, or "+
		"writes to it failed. The record counts them, and the audit records among them. Check the log collector.")
	BrokerReadyLineFailed = define("broker.ready_line_failed", "The ready line could not be written because standard "+
		"output is blocked or closed. The broker serves anyway.")
	BrokerReadyLine = define("broker.ready_line", "With log_format json, this record replaces the ready line on "+
		"standard output. It has the address of each listener.")
	LogFatalError = define("log.fatal_error", "With log_format json, the program exits because of the error in this "+
		"record, such as an invalid setting or a port that is in use.")
	LogLibrary = define("log.library", "With log_format json, this id marks a message from a library, such as "+
		"gRPC or Go's HTTP server.")
)

// IsAudit reports whether the event belongs to the audit log.
func (id ID) IsAudit() bool {
	return strings.HasPrefix(string(id), "audit.") || id == ClientAuthFailed || id == AccessReloaded
}

// Package doctor checks whether a Linux host is set up well for a broker.
package doctor

// Status is the outcome of a check.
type Status string

// With a warning the broker works, but more slowly or with less capacity. With a failure it cannot start or cannot keep
// its guarantees.
const (
	OK      Status = "ok"
	Warning Status = "warning"
	Failed  Status = "failed"
)

// Finding is the result of one check. Remedy is empty if the status is OK.
type Finding struct {
	Check  string `json:"check"`
	Status Status `json:"status"`
	Detail string `json:"detail"`
	Remedy string `json:"remedy"`
}

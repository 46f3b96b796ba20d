package msgjson

import "github.com/mortarmq/mortarmq/client/admin"

// Running is a message that a consumer has.
type Running struct {
	Partition  uint16 `json:"partition"`
	Sequence   uint64 `json:"sequence"`
	Attempt    int    `json:"attempt" doc:"1 for the first delivery"`
	Member     uint64 `json:"member" doc:"0 if the lease has outlasted its member"`
	Client     string `json:"client,omitempty" doc:"The name that the member's client gives itself"`
	LeaseUntil string `json:"lease_until" doc:"When the attempt fails unless its lease is renewed, in RFC 3339"`
}

// RunningOf converts m.
func RunningOf(m admin.RunningMessage) Running {
	return Running{
		Partition: m.Partition, Sequence: m.Sequence, Attempt: m.Attempt,
		Member: m.Member, Client: m.Client, LeaseUntil: Time(m.LeaseUntil),
	}
}

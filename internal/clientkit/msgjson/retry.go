package msgjson

import "github.com/mortarmq/mortarmq/client/admin"

// Retry is a message that waits for a retry.
type Retry struct {
	Partition    uint16 `json:"partition"`
	Sequence     uint64 `json:"sequence"`
	Failures     int    `json:"failures" doc:"Its failed attempts"`
	LastFailure  string `json:"last_failure" doc:"nack, expired or connection"`
	DueAt        string `json:"due_at,omitempty" doc:"The time of the next attempt, in RFC 3339. Absent if it is due"`
	BlocksOthers bool   `json:"blocks_others,omitempty" doc:"Later messages of its key or ordered partition wait for it"`
	Error        string `json:"error,omitempty" doc:"The last reason that a consumer gave. Needs consume on the topic"`
}

// RetryOf converts r.
func RetryOf(r admin.WaitingMessage) Retry {
	return Retry{
		Partition: r.Partition, Sequence: r.Sequence, Failures: r.Failures, LastFailure: string(r.LastFailure),
		DueAt: Time(r.DueAt), BlocksOthers: r.BlocksOthers, Error: r.Error,
	}
}

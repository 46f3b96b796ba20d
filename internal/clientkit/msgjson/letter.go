package msgjson

import "github.com/mortarmq/mortarmq/internal/clientkit/dlq"

// DeadLetter is the JSON form of a dead letter.
type DeadLetter struct {
	Sequence     uint64 `json:"sequence" doc:"The position in the dead-letter topic"`
	Topic        string `json:"topic" doc:"Where the message was published"`
	TopicID      uint16 `json:"topic_id" doc:"The id that this topic had"`
	Partition    uint16 `json:"partition" doc:"The message's partition"`
	Source       uint64 `json:"source_sequence" doc:"The message's sequence; 0 for an undecided transaction"`
	Reason       string `json:"reason"`
	Attempts     uint16 `json:"attempts" doc:"Failed deliveries, or checks of a transaction"`
	Published    string `json:"published" doc:"When the message was stored, in RFC 3339"`
	Ended        string `json:"ended" doc:"When it was dead-lettered"`
	ProducerID   uint64 `json:"producer_id" doc:"0 unless its producer was idempotent"`
	ProducerSeq  uint64 `json:"producer_seq" doc:"The producer's number for the message"`
	State        string `json:"state"`
	ReplicaGroup string `json:"replica_group,omitempty" doc:"With spread topics: where the dead letter is"`
	Error        string `json:"error,omitempty" doc:"The last reason that a consumer gave for a failure"`
	ByOperator   bool   `json:"by_operator,omitempty" doc:"An operator gave it up; the reason is then rejected"`
	Content
}

// DeadLetterOf converts l.
func DeadLetterOf(l *dlq.Letter) DeadLetter {
	e := &l.Envelope
	return DeadLetter{
		Sequence: l.Sequence, Topic: string(e.Topic), TopicID: e.TopicID, Partition: l.Partition(), Source: e.Sequence,
		ReplicaGroup: l.ReplicaGroup, Reason: e.Reason.String(), Attempts: e.Attempts,
		Published: UnixMilli(e.PublishedMs), Ended: UnixMilli(e.EndedMs),
		ProducerID: e.ProducerID, ProducerSeq: e.ProducerSeq, State: l.State(),
		Content: ContentOf(l.Key, l.Value, l.Properties), Error: l.Error, ByOperator: l.ByOperator,
	}
}

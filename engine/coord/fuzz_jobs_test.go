package coord

import (
	"github.com/mortarmq/mortarmq/internal/batch"
	"github.com/mortarmq/mortarmq/protocol"
)

func jobSeeds() []seedScript {
	id := []byte("a")
	var message batch.Builder
	message.Add(&batch.Message{Headers: batch.AppendHeader(batch.AppendHeaderCount(nil, 1), batch.IDHeader, id)})
	publish := requestStep(&protocol.PubOnce{TopicID: 1, Messages: []protocol.OnceMessage{
		{WindowMs: 5000, DelayMs: 2000, Batch: message.Finish(nil, batch.None)},
	}})
	cancel, stream := requestStep(&protocol.Cancel{TopicID: 1, ID: id}), joinSteps(protocol.SubFlagStream)
	return []seedScript{
		seedOf("reschedule", stream, publish, publish, cancel, cancel, publish),
		seedOf("list", stream, publish, requestStep(&protocol.Delayed{TopicID: 1, Limit: 1, Group: []byte("g")}),
			cancel, requestStep(&protocol.Cancelled{TopicID: 1})),
		seedOf("cancel by position", requestStep(&protocol.Cancel{TopicID: 1, Sequence: 2}), stream),
	}
}

package main

import (
	"context"
	"errors"

	"github.com/mortarmq/mortarmq/client"
)

func produceBatches(s *session, p *client.Producer) error {
	for {
		messages := s.nextBatch()
		records := make([]client.Record, len(messages))
		for i := range messages {
			records[i] = messages[i].record()
		}
		err := p.SendBatchFunc(context.Background(), records, func(results client.BatchResult, _ error) {
			for i, m := range messages {
				r, err := results.At(i)
				s.report(m.id, r, err)
			}
		})
		for i := 0; err != nil && i < len(messages); i++ {
			s.fail("failed", messages[i].id, err)
		}
	}
}

func consumeBatches(s *session, k *client.Consumer) error {
	return k.RunBatch(context.Background(), func(ctx context.Context, b *client.Batch) error {
		var succeeded []int
		for _, m := range b.Messages {
			if ctx.Err() != nil {
				m.Fail(ctx.Err())
				continue
			}
			header, _ := m.Properties().Header(headerName)
			token, verdict := s.handle(job{
				int(b.Partition), int(m.Sequence), int(m.Attempt), string(m.Key), string(header), string(m.Value),
			})
			switch verdict {
			case "nack":
				m.Fail(errors.New("the job failed"))
			case "reject":
				m.Fail(client.ErrReject)
			default:
				succeeded = append(succeeded, token)
			}
		}
		if s.options["ack"] == "sync" {
			go s.reportAcks(b.Acked(), succeeded)
		}
		return nil
	})
}

func (s *session) reportAcks(acked <-chan error, tokens []int) {
	if <-acked != nil {
		return
	}
	for _, token := range tokens {
		s.say("acked", token)
	}
}

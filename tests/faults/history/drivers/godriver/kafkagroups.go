package main

import (
	"context"
	"log"
	"sync"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

// renewalPeriod is a fifth of the shortest lease.
const renewalPeriod = 300 * time.Millisecond

// consumeShare takes one record at a time, so that no lock expires before its handler has started.
func consumeShare(s *session) error {
	var confirmed atomic.Bool
	c, err := s.kafkaClient(kgo.ShareGroup(s.options["group"]), kgo.ConsumeTopics(s.options["topic"]),
		kgo.ShareMaxRecords(1), kgo.ShareMaxRecordsStrict(), kgo.FetchMaxWait(500*time.Millisecond),
		kgo.ShareAckCallback(func(_ *kgo.Client, results kgo.ShareAckResults) {
			confirmed.Store(len(results) > 0 && results.Ok())
			if !results.Ok() {
				log.Print(results.Error())
			}
		}))
	if err != nil {
		return err
	}
	defer c.Close()
	statuses := map[string]kgo.AckStatus{"ack": kgo.AckAccept, "nack": kgo.AckRelease, "reject": kgo.AckReject}
	s.say("ready")
	for s.running.Err() == nil {
		fetches := c.PollRecords(s.running, 1)
		fetches.EachError(func(_ string, _ int32, err error) { log.Print(err) })
		for _, r := range fetches.Records() {
			stop := keepLocked(c, r)
			token, verdict := s.handle(kafkaJob(r, int(r.DeliveryCount())))
			stop()
			confirmed.Store(false)
			r.Ack(statuses[verdict])
			if c.FlushAcks(context.Background()) == nil && confirmed.Load() && verdict == "ack" {
				s.say("acked", token)
			}
		}
	}
	return nil
}

// keepLocked renews a record's lock. No renewal is in flight once stop has returned.
func keepLocked(c *kgo.Client, r *kgo.Record) (stop func()) {
	done := make(chan struct{})
	var renewing sync.WaitGroup
	renewing.Go(func() {
		for {
			select {
			case <-done:
				return
			case <-time.After(renewalPeriod):
				r.Ack(kgo.AckRenew)
				_ = c.FlushAcks(context.Background()) // the callback gets the result
			}
		}
	})
	return func() {
		close(done)
		renewing.Wait()
	}
}

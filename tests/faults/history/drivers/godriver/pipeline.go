package main

import (
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// pipelineOptions make a Kafka producer send small requests at once. It never times one out, so only the broker can
// free it from a leader whose disk hangs.
func (s *session) pipelineOptions() []kgo.Opt {
	opts := []kgo.Opt{
		kgo.ProducerBatchMaxBytes(32 << 10), kgo.ProducerLinger(0), kgo.ProduceRequestTimeout(time.Hour),
		kgo.WithHooks(&overlaps{session: s}),
	}
	if s.options["idempotent"] == "false" {
		opts = append(opts, kgo.MaxProduceRequestsInflightPerBroker(5))
	}
	return opts
}

// overlaps reports each Produce request that was written before the previous one had its response.
type overlaps struct {
	session      *session
	lastResponse atomic.Pointer[time.Time]
}

// OnBrokerE2E implements kgo.HookBrokerE2E.
func (o *overlaps) OnBrokerE2E(_ kgo.BrokerMetadata, key int16, e kgo.BrokerE2E) {
	if kmsg.Key(key) != kmsg.Produce || e.Err() != nil {
		return
	}
	now := time.Now()
	if last := o.lastResponse.Swap(&now); last != nil && now.Sub(*last) < e.ReadWait+e.TimeToRead {
		o.session.say("pipelined", absent)
	}
}

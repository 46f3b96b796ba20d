package cluster

import (
	"context"
	"errors"
	"fmt"
	"net"
	"sync/atomic"
	"testing"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/internal/testkit/await"
	"github.com/mortarmq/mortarmq/protocol"
	"github.com/mortarmq/mortarmq/tests/harness"
	"github.com/mortarmq/mortarmq/tests/harness/site"
)

func TestStoppedDevice_ARunningJobKeepsItsLease(t *testing.T) {
	s, tries := startSickLeader(t, site.Config{"shards": 2}), 0
	// On an overloaded machine the followers may lag, or the drain may run out of time.
	await.Until(t, "a lease survives a handover", func() error {
		defer s.healAll()
		tries++
		finishJob := s.startJob(fmt.Sprint("jobs", tries))
		s.stopDevice(s.leader)
		s.publish(s.client(), "t", "m", 1, 100) // the write that stalls
		s.Leader(others(s.leader)...)
		return finishJob()
	})
	t.Logf("it took %d tries", tries)
}

// startJob creates a queue, and has a worker start a job. finish checks that the leader knows its lease, and
// acknowledges it. Until then the worker cannot reconnect, because it would resume even a lease that was not saved.
func (s *sickLeader) startJob(queue string) (finish func() error) {
	var isCutOff atomic.Bool
	c := s.dialWith(s.Addrs(), client.WithDialer(func(ctx context.Context, network, addr string) (net.Conn, error) {
		if isCutOff.Load() {
			return nil, errors.New("the worker is cut off")
		}
		return new(net.Dialer).DialContext(ctx, network, addr)
	}))
	s.declare(c, queue)
	s.publish(c, queue, "job", 1, 100)
	ctx, jobs := site.Context(s.t), make([]*client.Message, 1)
	worker, err := c.NewConsumer(ctx, queue, queue, client.ConsumerOptions{
		GroupSettings: []byte(`{"shared":true,"lease_ms":300000,"max_in_flight":1}`),
	})
	harness.Check(s.t, err)
	_, err = worker.Receive(ctx, jobs)
	harness.Check(s.t, err)
	isCutOff.Store(true)

	return func() error {
		running, err := s.client().Running(ctx, queue, queue, protocol.Retries{})
		if err != nil {
			return err
		}
		if running.Messages != 1 {
			return fmt.Errorf("the leader knows of %d running jobs, want 1", running.Messages)
		}
		isCutOff.Store(false)
		return jobs[0].AckSync(ctx)
	}
}

package jvmpeer

import (
	"context"
	"fmt"
	"syscall"
)

// Leader waits until all nodes serve and every replica is in sync. It returns the node that then leads a topic's first
// partition, as an index of Brokers, and its epoch.
func (k *Kafka) Leader(ctx context.Context, topic string) (node, epoch int, err error) {
	err = k.await(ctx, func() error {
		resp, err := k.metadata(ctx)
		if err != nil {
			return err
		}
		node = -1
		for _, t := range resp.Topics {
			for _, p := range t.Partitions {
				if len(p.ISR) < len(p.Replicas) {
					return fmt.Errorf("partition %d of %s is in sync only on %v", p.Partition, *t.Topic, p.ISR)
				}
				if *t.Topic == topic && p.Partition == 0 {
					node, epoch = int(p.Leader)-1, int(p.LeaderEpoch)
				}
			}
		}
		if node < 0 {
			return fmt.Errorf("%s has no leader", topic)
		}
		return nil
	})
	return node, epoch, err
}

// End sends a signal to a node, which is an index of Brokers, and waits until it has exited. Alive ignores that exit.
func (k *Kafka) End(ctx context.Context, node int, sig syscall.Signal) error {
	ctx, cancel := context.WithTimeout(ctx, startTimeout)
	defer cancel()
	p := k.list[node]
	p.exitExpected.Store(true)
	if err := p.cmd.Process.Signal(sig); err != nil {
		return err
	}
	select {
	case <-p.done:
		return nil
	case <-ctx.Done():
		return fmt.Errorf("wait for Kafka to exit: %w", ctx.Err())
	}
}

// Restart starts a node again after End, and does not wait for it.
func (k *Kafka) Restart(node int) error { return k.restart("Kafka", node) }

package benchtarget

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/mortarmq/mortarmq/cmd/internal/exit"
	"github.com/mortarmq/mortarmq/cmd/mortarmq/internal/invocation"
)

func (k *kafka) Explain(err error) error {
	switch {
	case err == nil || exit.HasCode(err):
		return err
	case errors.Is(err, context.Canceled):
		return invocation.ErrInterrupted
	case !errors.As(err, new(*kerr.Error)):
		return exit.Unreachablef("%w; check the broker at %s, and the addresses that it advertises", err, k.addrs)
	}
	if advice := k.advise(err); advice != "" {
		return exit.Refusedf("%w; %s", err, advice)
	}
	return exit.With(exit.Refused, err)
}

// advise names the setting that has caused a refusal, or returns "".
func (k *kafka) advise(err error) string {
	switch {
	case errors.Is(err, kerr.TopicAuthorizationFailed), errors.Is(err, kerr.GroupAuthorizationFailed):
		return "the login needs all rights on the topic, and on groups whose names start with the topic's; " +
			"choose it with --topic"
	case errors.Is(err, kerr.MessageTooLarge), errors.Is(err, kerr.RecordListTooLarge):
		return k.adviseOnSize()
	case errors.Is(err, kerr.InvalidReplicationFactor):
		return "set --replication-factor to at most the number of brokers"
	case errors.Is(err, kerr.InvalidPartitions):
		return "lower --partitions"
	case errors.Is(err, kerr.NotEnoughReplicas), errors.Is(err, kerr.NotEnoughReplicasAfterAppend):
		return "raise --replication-factor, lower min.insync.replicas with --kafka-config, or start the missing brokers"
	case errors.Is(err, kerr.InvalidRecord) && strings.Contains(k.confirmed.configs["cleanup.policy"], "compact"):
		return "the messages have no key, so add --kafka-config cleanup.policy=delete"
	}
	return ""
}

// adviseOnSize blames --size only if a single message can be what is too large.
func (k *kafka) adviseOnSize() string {
	limit, isKnown := k.batchLimit()
	single := k.topic.MessageBytes + batchOverheadBytes
	switch sent := k.batchBytes(); {
	case isKnown && single > limit.bytes:
		return fmt.Sprintf("%s is %d, and one message takes up to %d: lower --size, or raise it with --kafka-config",
			limit.config, limit.bytes, single)
	case isKnown && sent > limit.bytes:
		return fmt.Sprintf("raise %s to at least %d with --kafka-config", limit.config, sent)
	case sent == single:
		return "the broker has a limit that it does not report: lower --size, or raise max.message.bytes with --kafka-config"
	default:
		return fmt.Sprintf("the broker refuses batches of up to %d bytes, by a limit that it does not report: "+
			"give that limit as --kafka-config max.message.bytes=N, and the batches will fit it", sent)
	}
}

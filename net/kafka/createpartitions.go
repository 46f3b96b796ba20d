package kafka

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/mortarmq/mortarmq/engine/coord/metadata"
	"github.com/mortarmq/mortarmq/internal/access"
	"github.com/mortarmq/mortarmq/internal/ctxtime"
	"github.com/mortarmq/mortarmq/net/kafka/internal/api"
	"github.com/mortarmq/mortarmq/protocol"
)

// auditOpGrowTopic is the audit log's name for CreatePartitions.
const auditOpGrowTopic = "topic.grow"

// growthRetryInterval is the pause between attempts while the engine watches a topic for active producers.
const growthRetryInterval = 100 * time.Millisecond

func (c *conn) createPartitions(req *kmsg.CreatePartitionsRequest) kmsg.Response {
	if len(req.Topics) > maxAdminEntries {
		return nil
	}
	ctx, cancel := context.WithTimeout(c.Context, slowOperationTimeout)
	defer cancel()
	resp := kmsg.NewPtrCreatePartitionsResponse()
	twice := duplicateKeys(req.Topics, func(t kmsg.CreatePartitionsRequestTopic) string { return t.Topic })
	answered := map[string]bool{}
	for i := range req.Topics {
		name, r := req.Topics[i].Topic, duplicateTopicRefusal
		if answered[name] {
			continue
		}
		if answered[name] = true; !twice[name] {
			r = c.checkPartitionGrowth(&req.Topics[i])
		}
		if r.code == 0 {
			r = c.growTopic(ctx, name, uint16(req.Topics[i].Count), req.ValidateOnly)
		}
		resp.Topics = append(resp.Topics,
			kmsg.CreatePartitionsResponseTopic{Topic: name, ErrorCode: r.code, ErrorMessage: r.message})
	}
	return resp
}

// checkPartitionGrowth validates the new count and the replica assignment. A valid assignment is then ignored, because
// every node stores every partition.
func (c *conn) checkPartitionGrowth(asked *kmsg.CreatePartitionsRequestTopic) refusal {
	if r := c.checkManageTopic(asked.Topic); r.code != 0 {
		return r
	}
	t, code := c.Topic(asked.Topic)
	if code == api.ErrInvalidTopic {
		return refuse(code, "the topic is spread over replica groups: add a share with mortarctl")
	} else if code != 0 {
		return refusal{code: code}
	} else if t.Route != nil {
		return refuse(api.ErrPolicyViolation,
			`the topic is spread over replica groups: run "mortarctl topics extend %s GROUP"`, t.Name)
	}
	switch added := int(asked.Count) - int(t.Partitions); {
	case added <= 0 || asked.Count > metadata.MaxPartitionsPerTopic:
		return refusePartitionCount(t.Partitions)
	case asked.Assignment != nil && len(asked.Assignment) != added:
		return refuse(errInvalidReplicaAssignment, "assign each of the %d new partitions, or none", added)
	}
	for _, a := range asked.Assignment {
		if !c.areDistinctNodes(a.Replicas) {
			return refuse(errInvalidReplicaAssignment, "each new partition needs distinct broker ids")
		}
	}
	return refusal{}
}

func refusePartitionCount(partitions uint16) refusal {
	return refuse(api.ErrInvalidPartitions, "the topic has %d partitions: ask for more, up to %d",
		partitions, metadata.MaxPartitionsPerTopic)
}

// growTopic commits and audits a topic's new partition count.
func (c *conn) growTopic(ctx context.Context, topic string, partitions uint16, validateOnly bool) refusal {
	if ctx.Err() != nil {
		return refusal{code: api.ErrRequestTimedOut}
	}
	m := protocol.Declare{Topic: []byte(topic), Partitions: partitions, Flags: protocol.DeclareFlagGrow}
	if validateOnly {
		m.Flags |= protocol.DeclareFlagDryRun
	}
	var result protocol.GrowResult
	payload, err := c.View.Engine.DeclareForKafka(ctx, &m)
	for errors.Is(err, protocol.CodeBackpressure) && ctxtime.Sleep(ctx, growthRetryInterval) == nil {
		payload, err = c.View.Engine.DeclareForKafka(ctx, &m)
	}
	c.RefreshView()
	if err == nil {
		err = result.Decode(payload)
	}
	change := access.Change{Op: auditOpGrowTopic, Topic: topic, Detail: fmt.Sprintf("partitions=%d", partitions)}
	switch {
	case err != nil:
		return c.reportFailedChange(change, err)
	case result.Added == 0: // a concurrent request has added the partitions
		return refusePartitionCount(partitions)
	case !validateOnly:
		c.Session.Changed(change)
	}
	return refusal{}
}

package kafka

import (
	"cmp"
	"context"
	"errors"
	"fmt"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/mortarmq/mortarmq/engine/coord"
	"github.com/mortarmq/mortarmq/engine/metadata"
	"github.com/mortarmq/mortarmq/internal/access"
	"github.com/mortarmq/mortarmq/internal/batch"
	"github.com/mortarmq/mortarmq/net/kafka/internal/api"
	"github.com/mortarmq/mortarmq/protocol"
)

// The names of changes in the audit log.
const (
	createOp = "topic.create"
	updateOp = "topic.update"
	deleteOp = "topic.delete"
)

// refusal is the error of one topic in an administrative response. The zero value is success.
type refusal struct {
	code int16
	text *string
}

func refuse(code int16, format string, args ...any) refusal {
	return refusal{code, new(fmt.Sprintf(format, args...))}
}

// mayManage checks what every change of a topic needs.
func (c *conn) mayManage(name string) refusal {
	switch {
	case !c.May(access.Need{Action: access.ManageTopic, Topic: name}):
		return refuse(api.ErrTopicAuthorizationFailed, "the token has no admin grant for this topic")
	case !c.View.Writable:
		return refusal{code: api.ErrNotController}
	}
	if err := c.Enabled(); err != nil {
		return refuse(api.ErrPolicyViolation, "%v", err)
	}
	return refusal{}
}

// declare commits and audits a change of a topic, after which c.View shows it.
func (c *conn) declare(ctx context.Context, op string, m *protocol.Declare) (existed bool, r refusal) {
	if ctx.Err() != nil {
		return false, refusal{code: api.ErrRequestTimedOut}
	}
	result, err := c.View.Engine.Declare(ctx, m)
	c.Refresh()
	refused, ok := errors.AsType[*protocol.Error](err)
	change := access.Change{Op: op, Topic: string(m.Topic), Detail: string(m.Settings)}
	if m.Partitions > 0 {
		change.Detail = fmt.Sprintf("partitions=%d %s", m.Partitions, m.Settings)
	}
	switch {
	case err == nil:
		if result.Existed != (op == createOp) { // creating what exists and deleting what does not change nothing
			c.Session.Changed(change)
		}
		return result.Existed, refusal{}
	case !ok:
		change.Unconfirmed = "timeout"
		c.Session.Changed(change)
		return false, refuse(api.ErrRequestTimedOut, "the change was not committed in time; it may still take effect")
	case refused.Code == protocol.CodeMetadataReadOnly || refused.Code >= protocol.CodeQuorumLost:
		change.Unconfirmed = refused.Code.Name()
		c.Session.Changed(change)
	}
	switch r.text = &refused.Message; refused.Code { //nolint:exhaustive // the rest pass, so the client should look for the controller and retry
	case protocol.CodeTopicExistsMismatch:
		r.code = api.ErrTopicAlreadyExists
	case protocol.CodeUnknownTopic:
		r.code = api.ErrUnknownTopicOrPartition
	case protocol.CodeSpreadTopic:
		r.code = api.ErrInvalidTopic
	case protocol.CodeInvalidTopic:
		r.code = api.ErrInvalidConfig
	case protocol.CodeQuotaExceeded, protocol.CodeFeatureNotEnabled:
		r.code = api.ErrPolicyViolation
	case protocol.CodeStorageHighWatermark, protocol.CodeMetadataQuarantined:
		r.code = api.ErrKafkaStorageError
	default:
		r.code = api.ErrNotController
	}
	return false, r
}

func (c *conn) createTopics(req *kmsg.CreateTopicsRequest) kmsg.Response {
	if len(req.Topics) > maxAdminEntries {
		return nil
	}
	ctx, cancel := context.WithTimeout(c.Context, workTimeout)
	defer cancel()
	resp := kmsg.NewPtrCreateTopicsResponse()
	for i := range req.Topics {
		out := kmsg.NewCreateTopicsResponseTopic()
		out.Topic, out.Configs = req.Topics[i].Topic, []kmsg.CreateTopicsResponseTopicConfig{}
		t, r := c.createTopic(ctx, &req.Topics[i], req.ValidateOnly)
		if out.ErrorCode, out.ErrorMessage = r.code, r.text; r.code == 0 {
			out.NumPartitions, out.ReplicationFactor = int32(t.Partitions), int16(len(c.s.nodes()))
			if t.ID != 0 {
				out.TopicID = c.topicUUID(t)
			}
			for _, e := range c.topicConfigs(t) {
				out.Configs = append(out.Configs, kmsg.CreateTopicsResponseTopicConfig{Name: e.Name, Value: e.Value, Source: int8(e.Source)})
			}
		}
		resp.Topics = append(resp.Topics, out)
	}
	return resp
}

// createTopic returns the new topic. Its id is 0 if it was only validated, or has been deleted again.
func (c *conn) createTopic(ctx context.Context, asked *kmsg.CreateTopicsRequestTopic, validateOnly bool) (*coord.Topic, refusal) {
	name, partitions := asked.Topic, int(asked.NumPartitions)
	if r := c.mayManage(name); r.code != 0 {
		return nil, r
	}
	if partitions == -1 {
		partitions = cmp.Or(len(asked.ReplicaAssignment), c.s.opts.DefaultPartitions)
	}
	exists := refuse(api.ErrTopicAlreadyExists, "topic %.249q already exists", name)
	switch t, _ := c.Topic(name); {
	case !api.ValidTopic(name):
		return nil, refuse(api.ErrInvalidTopic, "use 1 to %d ASCII letters, digits, '_', '-' and '.', with '.' only between other characters", api.MaxTopicLen)
	case t != nil:
		return nil, exists
	case partitions < 1 || partitions > metadata.MaxPartitionsPerTopic:
		return nil, refuse(api.ErrInvalidPartitions, "use 1 to %d partitions, or -1 for the default", metadata.MaxPartitionsPerTopic)
	case asked.ReplicationFactor == 0 || asked.ReplicationFactor < -1:
		return nil, refuse(api.ErrInvalidReplicationFactor, "use -1 or a positive replication factor; either means all nodes")
	}
	wanted := configs{}
	for _, e := range asked.Configs {
		wanted.set(e.Name, e.Value)
	}
	t := &coord.Topic{Name: name, Partitions: uint16(partitions), Settings: metadata.TopicSettings{MaxKeyBytes: batch.MaxKeyLen}}
	if err := wanted.applyTo(&t.Settings); err != nil {
		return nil, refuse(api.ErrInvalidConfig, "%v", err)
	}
	if validateOnly {
		return t, refusal{}
	}
	existed, r := c.declare(ctx, createOp, &protocol.Declare{
		Topic: []byte(name), Partitions: t.Partitions, Flags: protocol.DeclareFlagSettings, Settings: t.Settings.AppendJSON(nil),
	})
	if existed {
		return nil, exists
	} else if r.code != 0 {
		return nil, r
	}
	c.logInert(name, wanted)
	created, _ := c.Topic(name)
	return cmp.Or(created, t), refusal{}
}

// autoCreate creates a topic for a Metadata request.
func (c *conn) autoCreate(ctx context.Context, name string) (*coord.Topic, int16) {
	_, r := c.createTopic(ctx, &kmsg.CreateTopicsRequestTopic{Topic: name, NumPartitions: -1, ReplicationFactor: -1}, false)
	if t, _ := c.Topic(name); t != nil {
		return t, 0
	} else if r.code == api.ErrPolicyViolation {
		return nil, r.code
	}
	return nil, api.ErrLeaderNotAvailable
}

func (c *conn) deleteTopics(req *kmsg.DeleteTopicsRequest) kmsg.Response {
	if len(req.Topics)+len(req.TopicNames) > maxAdminEntries {
		return nil
	}
	ctx, cancel := context.WithTimeout(c.Context, workTimeout)
	defer cancel()
	for _, name := range req.TopicNames {
		req.Topics = append(req.Topics, kmsg.DeleteTopicsRequestTopic{Topic: &name})
	}
	resp := kmsg.NewPtrDeleteTopicsResponse()
	var byUUID map[[16]byte]string
	for _, asked := range req.Topics {
		r := refusal{code: c.ifLeading(api.ErrUnknownTopicID, api.ErrNotController)}
		if asked.Topic == nil {
			if byUUID == nil {
				byUUID = c.namesByUUID()
			}
			if name, ok := byUUID[asked.TopicID]; ok {
				asked.Topic = &name
			}
		}
		if asked.Topic != nil {
			r = c.deleteTopic(ctx, *asked.Topic)
		}
		resp.Topics = append(resp.Topics, kmsg.DeleteTopicsResponseTopic{Topic: asked.Topic, TopicID: asked.TopicID, ErrorCode: r.code, ErrorMessage: r.text})
	}
	return resp
}

func (c *conn) deleteTopic(ctx context.Context, name string) refusal {
	if r := c.mayManage(name); r.code != 0 {
		return r
	}
	if _, code := c.Topic(name); code != 0 {
		return refusal{code: code}
	}
	_, r := c.declare(ctx, deleteOp, &protocol.Declare{Topic: []byte(name), Flags: protocol.DeclareFlagDelete})
	return r
}

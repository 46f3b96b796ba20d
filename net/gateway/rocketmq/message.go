package rocketmq

import (
	"crypto/md5"
	"encoding/base64"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"time"
	"unicode/utf8"

	pb "github.com/apache/rocketmq-clients/golang/v5/protocol/v2"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/internal/batch"
	"github.com/mortarmq/mortarmq/internal/clientkit/dlq"
	"github.com/mortarmq/mortarmq/internal/duetime"
	"github.com/mortarmq/mortarmq/internal/wallclock"
	"github.com/mortarmq/mortarmq/protocol"
)

// The headers for system properties that have no native counterpart.
const (
	keysHeader      = "rocketmq-key" // one for each key
	traceHeader     = "rocketmq-trace-context"
	deliverAtHeader = "rocketmq-deliver-at" // Unix milliseconds
)

// reservedHeaders has none that a consumer gets as a property, so every received message can be sent again.
var reservedHeaders = []string{
	keysHeader, traceHeader, deliverAtHeader, batch.TagHeader, batch.IDHeader, batch.GroupHeader,
}

// recordOf converts a message whose body is not compressed. now is the broker's time.
func recordOf(m *pb.Message, now time.Time) (r client.Record, err error) {
	sys := m.GetSystemProperties()
	if err := checkSystemProperties(sys, now); err != nil {
		return r, err
	}
	r.Key, r.Value = []byte(sys.GetMessageGroup()), m.Body
	p := &r.Properties
	p.Tag, p.ID = sys.GetTag(), sys.GetMessageId()
	if born := sys.GetBornTimestamp(); born.IsValid() && born.Seconds > 0 {
		p.Time = born.AsTime()
	}
	add := func(name, value string) {
		p.Headers = append(p.Headers, client.Header{Name: name, Value: []byte(value)})
	}
	for _, name := range slices.Sorted(maps.Keys(m.UserProperties)) {
		if slices.Contains(reservedHeaders, name) {
			return r, refuse(pb.Code_ILLEGAL_MESSAGE_PROPERTY_KEY, "the property name %q is reserved", name)
		}
		add(name, m.UserProperties[name])
	}
	for _, key := range sys.GetKeys() {
		add(keysHeader, key)
	}
	if trace := sys.GetTraceContext(); trace != "" {
		add(traceHeader, trace)
	}
	if at := sys.GetDeliveryTimestamp(); at != nil {
		due := at.AsTime()
		if time.Since(now).Abs() <= wallclock.Tolerance {
			r.DeliverAt = due
		} else {
			r.Delay = max(due.Sub(now), 0) // the Go client would read DeliverAt by the host's clock, which is wrong
		}
		add(deliverAtHeader, strconv.FormatInt(due.UnixMilli(), 10))
	}
	return r, nil
}

func checkSystemProperties(sys *pb.SystemProperties, now time.Time) error {
	tooLong := func(code pb.Code, what, value string, limit int) error {
		return refuse(code, "the %s has %d bytes: the limit is %d", what, len(value), limit)
	}
	switch {
	case len(sys.GetMessageGroup()) > protocol.MaxKeyLen:
		return tooLong(pb.Code_ILLEGAL_MESSAGE_GROUP, "message group", sys.GetMessageGroup(), protocol.MaxKeyLen)
	case len(sys.GetTag()) > batch.MaxTagLen:
		return tooLong(pb.Code_ILLEGAL_MESSAGE_TAG, "tag", sys.GetTag(), batch.MaxTagLen)
	case len(sys.GetMessageId()) > batch.MaxIDLen:
		return tooLong(pb.Code_ILLEGAL_MESSAGE_ID, "message id", sys.GetMessageId(), batch.MaxIDLen)
	case sys.GetMessageType() > pb.MessageType_TRANSACTION || sys.GetLiteTopic() != "" || hasPriority(sys):
		return refuse(pb.Code_UNSUPPORTED, "priorities and lite topics are not supported: use separate topics")
	case sys.GetOrphanedTransactionRecoveryDuration().AsDuration() > 0:
		return refuse(pb.Code_UNSUPPORTED, "a message cannot set the time of its first transaction check")
	}
	return checkDeliveryTime(sys, now)
}

func checkDeliveryTime(sys *pb.SystemProperties, now time.Time) error {
	at := sys.GetDeliveryTimestamp()
	ms := uint64(max(at.AsTime().UnixMilli(), 0))
	switch wrongUnit := duetime.CheckUnit(ms); {
	case at == nil && sys.GetMessageType() == pb.MessageType_DELAY:
		return refuse(pb.Code_ILLEGAL_DELIVERY_TIME, "a message of the type DELAY has no delivery time: set one")
	case at == nil:
	case wrongUnit != nil:
		return refuse(pb.Code_ILLEGAL_DELIVERY_TIME, "the delivery time is %d: %v", ms, wrongUnit)
	case !at.IsValid() || at.AsTime().Sub(now) > protocol.MaxDelayMs*time.Millisecond:
		return refuse(pb.Code_ILLEGAL_DELIVERY_TIME, "the delivery time is not valid, or more than 40 days ahead")
	case sys.GetMessageGroup() != "":
		return refuse(pb.Code_MESSAGE_PROPERTY_CONFLICT_WITH_TYPE,
			"a delayed message is not kept in order: leave out the message group or the delivery time")
	}
	return nil
}

func hasPriority(sys *pb.SystemProperties) bool { return sys != nil && sys.Priority != nil }

// messageOf converts stored content. The result aliases value.
func messageOf(topic *pb.Resource, key, value []byte, p client.Properties) *pb.Message {
	sys := &pb.SystemProperties{
		MessageId: text([]byte(p.ID)), MessageType: pb.MessageType_NORMAL, BodyEncoding: pb.Encoding_IDENTITY,
		// Clients drop a message without a digest, and compare it in upper case.
		BodyDigest: &pb.Digest{Type: pb.DigestType_MD5, Checksum: fmt.Sprintf("%X", md5.Sum(value))},
	}
	if p.Tag != "" {
		sys.Tag = new(text([]byte(p.Tag)))
	}
	if len(key) > 0 {
		sys.MessageGroup, sys.MessageType = new(text(key)), pb.MessageType_FIFO
	}
	sys.BornTimestamp = timestamp(p.Time)
	m := &pb.Message{Topic: topic, SystemProperties: sys, Body: value}
	for _, h := range p.Headers {
		addHeader(m, h)
	}
	return m
}

func addHeader(m *pb.Message, h client.Header) {
	sys, value := m.SystemProperties, text(h.Value)
	switch h.Name {
	case keysHeader:
		sys.Keys = append(sys.Keys, value)
	case traceHeader:
		sys.TraceContext = &value
	case deliverAtHeader:
		if ms, err := strconv.ParseInt(value, 10, 64); err == nil {
			sys.DeliveryTimestamp, sys.MessageType = timestamp(time.UnixMilli(ms)), pb.MessageType_DELAY
		}
	case batch.GroupHeader: // only for the broker
	default:
		if m.UserProperties == nil {
			m.UserProperties = map[string]string{}
		}
		m.UserProperties[text([]byte(h.Name))] = value
	}
}

// deliveryOf converts a delivered message, except for its receipt. A dead letter becomes the original message.
func deliveryOf(topic *pb.Resource, m *client.Message) *pb.Message {
	var out *pb.Message
	if isDeadLetters(m.Topic) {
		out = deadLetterOf(topic, m)
	}
	if out == nil {
		out = messageOf(topic, m.Key, m.Value, m.Properties())
	}
	sys := out.SystemProperties
	if sys.MessageId == "" {
		sys.MessageId = positionID(m.Partition, m.Sequence)
	}
	sys.QueueId, sys.QueueOffset = int32(m.Partition), new(int64(m.Sequence)-1)
	sys.DeliveryAttempt, sys.StoreTimestamp = new(int32(m.Attempt)), timestamp(m.StoredAt())
	if sys.BornTimestamp == nil {
		sys.BornTimestamp = sys.StoreTimestamp
	}
	return out
}

// deadLetterOf returns nil for a format that this version does not know. The message is then delivered as it is stored.
func deadLetterOf(topic *pb.Resource, m *client.Message) *pb.Message {
	l, err := dlq.Decode(m.Topic, client.StoredMessage{Key: m.Key, Value: m.Value, Properties: m.Properties()})
	if err != nil {
		return nil
	}
	out := messageOf(topic, l.Key, l.Value, l.Properties)
	if l.Error != "" {
		addHeader(out, client.Header{Name: batch.ErrorHeader, Value: []byte(l.Error)})
	}
	sys := out.SystemProperties
	if sys.MessageId == "" {
		sys.MessageId = positionID(l.Partition(), l.Envelope.Sequence)
	}
	sys.DeadLetterQueue = &pb.DeadLetterQueue{Topic: text(l.Envelope.Topic), MessageId: sys.MessageId}
	return out
}

// positionID is the id of a message that was published without one.
func positionID(partition uint16, sequence uint64) string {
	return fmt.Sprint(partition, "-", sequence)
}

// text returns b as a protobuf string, which must be UTF-8. Anything else becomes base64.
func text(b []byte) string {
	if utf8.Valid(b) {
		return string(b)
	}
	return base64.StdEncoding.EncodeToString(b)
}

// timestamp returns nil for the zero time, and for one that a client's protobuf library would refuse.
func timestamp(t time.Time) *timestamppb.Timestamp {
	if ts := timestamppb.New(t); !t.IsZero() && ts.IsValid() {
		return ts
	}
	return nil
}

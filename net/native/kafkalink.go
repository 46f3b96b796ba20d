package native

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/mortarmq/mortarmq/internal/access"
	"github.com/mortarmq/mortarmq/protocol"
)

// KafkaLinkFunc returns the result of a KAFKA_LINK request that the session is allowed to make. An error that wraps a
// protocol.ErrorCode is passed on to the client, and any other becomes protocol.CodeInternal.
type KafkaLinkFunc func(ctx context.Context, session *access.Session, m protocol.KafkaLink) ([]byte, error)

const (
	// maxConcurrentKafkaLinks bounds the KAFKA_LINK requests in progress, of which a connection may have one. Each has
	// a goroutine.
	maxConcurrentKafkaLinks = 2048
	// kafkaLinkTimeout is longer than the Kafka listener works on any forwarded request.
	kafkaLinkTimeout = 30 * time.Second
)

// handleKafkaLink serves a KAFKA_LINK request without blocking the event loop.
func (c *conn) handleKafkaLink(req uint64, payload []byte) {
	const op = protocol.OpKafkaLink
	srv, session := c.srv, c.session
	var m protocol.KafkaLink
	switch err := m.Decode(payload); {
	case err != nil:
		text := errorText(err, protocol.CodeMalformedPayload)
		c.CompleteLast(req, protocol.AppendErr(nil, protocol.CodeMalformedPayload, op, text))
		c.beginClosing(c.loop.now + srv.opts.AnswerGrace)
		return
	case m.Kind.NeedsLinkToken() && !session.IsLink():
		c.Complete(req, deniedFrame(op, session.DenyLink(op.String())))
		return
	case srv.opts.KafkaLink == nil:
		c.Complete(req, protocol.AppendErr(nil, protocol.CodeFeatureNotEnabled, op, "this broker has no Kafka listener"))
		return
	case c.kafkaLinkInProgress.Load(), c.Outstanding() > protocol.MaxFrameSize,
		srv.kafkaLinksInFlight.Load() >= maxConcurrentKafkaLinks:
		c.refuseWithBackpressure(req, op)
		return
	}
	m.Body = bytes.Clone(m.Body)
	c.markKnownToEngine()
	c.kafkaLinkInProgress.Store(true)
	srv.kafkaLinksInFlight.Add(1)
	go func() {
		defer srv.kafkaLinksInFlight.Add(-1)
		ctx, cancel := context.WithTimeout(context.Background(), kafkaLinkTimeout)
		defer cancel()
		response := kafkaLinkResponse(srv.opts.KafkaLink(ctx, session, m))
		c.kafkaLinkInProgress.Store(false) // before the client can send the next one
		c.Complete(req, response)
		c.Flush()
	}()
}

func kafkaLinkResponse(result []byte, err error) []byte {
	if err == nil && len(result) > protocol.MaxKafkaLinkLen {
		err = fmt.Errorf("the result exceeds %d bytes", protocol.MaxKafkaLinkLen)
	}
	if err == nil {
		return protocol.AppendKafkaLinkOK(nil, result)
	}
	refusal, ok := errors.AsType[*protocol.Error](err)
	if !ok {
		code, known := protocol.CodeOf(err)
		if !known {
			code = protocol.CodeInternal
		}
		refusal = &protocol.Error{Code: code, Message: strings.TrimSuffix(err.Error(), ": "+code.Error())}
	}
	return protocol.AppendErr(nil, refusal.Code, protocol.OpKafkaLink, refusal.Message)
}

package client

import (
	"errors"

	"github.com/mortarmq/mortarmq/client/internal/link"
	"github.com/mortarmq/mortarmq/protocol"
)

// Error is an error that the broker returned. errors.Is matches it by its code, such as ErrUnknownTopic.
type Error = protocol.Error

// The most common error codes of the broker, for errors.Is. Package protocol has all of them.
const (
	ErrUnknownTopic        = protocol.CodeUnknownTopic
	ErrInvalidTopic        = protocol.CodeInvalidTopic
	ErrTopicExistsMismatch = protocol.CodeTopicExistsMismatch
	ErrAuthFailed          = protocol.CodeAuthFailed
	ErrAccessDenied        = protocol.CodeAccessDenied
	ErrBackpressure        = protocol.CodeBackpressure
	ErrReadOnly            = protocol.CodeReadOnlyDegraded
	ErrUnknownGroup        = protocol.CodeUnknownGroup
	ErrGroupMemberLimit    = protocol.CodeGroupMemberLimit
	ErrUnknownDelivery     = protocol.CodeUnknownDelivery
	ErrUnknownPartition    = protocol.CodeUnknownPartition
	ErrGroupExistsMismatch = protocol.CodeGroupExistsMismatch
	ErrFeatureNotEnabled   = protocol.CodeFeatureNotEnabled
	ErrSpreadTopic         = protocol.CodeSpreadTopic
)

// ErrInvalidGroupSettings reports settings that no group can have. Such an error also matches ErrGroupExistsMismatch,
// which alone means that the group exists with other settings.
var ErrInvalidGroupSettings = protocol.ErrInvalidGroupSettings

// Errors that arise in the library itself.
var (
	// ErrClosed is returned after Close, and is the result of requests that were still in flight then.
	ErrClosed = link.ErrClosed
	// ErrKeyTooLarge refuses a key of more than MaxKeyLen bytes before anything is sent.
	ErrKeyTooLarge = errors.New("client: the key is longer than 255 bytes")
	// ErrDelay refuses a delay before anything is sent.
	ErrDelay = errors.New("client: a message can be delayed by 0 to 40 days")
	// ErrValueTooLarge refuses a value of more than MaxValueLen bytes before anything is sent.
	ErrValueTooLarge = errors.New("client: the value is longer than 16776192 bytes")
	// ErrNoTLS reports that WithTLS was given, but the broker does not use TLS.
	ErrNoTLS = link.ErrNoTLS
	// ErrBrokerTooOld refuses the connection to a broker from before release 0.9.0. Upgrade brokers before clients.
	ErrBrokerTooOld = link.ErrBrokerTooOld
	// ErrDeliveryTimeout ends a publish that got no final response within ProducerOptions.DeliveryTimeout. The broker
	// may or may not have stored it. It wraps the last error.
	ErrDeliveryTimeout = errors.New("client: delivery timed out; the message may or may not be stored")
	// ErrDeliveryEnded is returned by Ack, Nack and Progress when the delivery has already ended: the message was
	// finished, its partition revoked, its lease expired or its connection lost. The broker redelivers it if necessary.
	ErrDeliveryEnded = errors.New("client: this delivery has already ended")
	// ErrRestored ends a Reader that reconnects to a restored broker which lacks messages that the Reader has passed.
	// Their sequences are reused, so continuing would skip new messages.
	ErrRestored = errors.New("client: restored from a backup, so its sequences may have been reused; " +
		"start reading again")
	// ErrReject, returned (or wrapped) by a Handler, sends the message straight to the group's dead-letter topic.
	ErrReject = errors.New("client: message rejected")

	// ErrConnectionLost is returned by AckSync when the connection broke before the response. The ACK may or may not be
	// committed; if it is not, the broker redelivers the message.
	ErrConnectionLost = errors.New("client: connection lost")
)

// Package testhook lets package mortartest create messages without a broker, while keeping that out of the client's
// API.
package testhook

// Event is something that a handler does with a message.
type Event uint8

// The events. All but Progress finish the message.
const (
	Progress Event = iota
	Ack
	Nack
	Release
)

// Hooks are the client's constructors. The type parameters stand for its types, which this package cannot import.
type Hooks[Record, Message, NackOptions, Batch any] struct {
	// NewMessage returns a message that passes its events to observe, and a function that ends its delivery.
	NewMessage func(r Record, observe func(Event, NackOptions)) (m *Message, end func(), err error)
	// NewBatch returns a batch of such messages. take returns the errors passed to Fail, by index, and the channels
	// of Acked, since it was last called.
	NewBatch func([]*Message) (b *Batch, take func() (map[int]error, []chan error))
}

// Client is the Hooks of package client, which sets it during initialization.
var Client any

package client

import (
	"fmt"

	"github.com/mortarmq/mortarmq/internal/batch"
	"github.com/mortarmq/mortarmq/protocol"
)

// Validate returns the error with which a Producer would refuse the record before sending it. Use it to check a set of
// records before publishing any of them.
func (m *Record) Validate() error {
	if err := m.checkSizes(); err != nil {
		return err
	}
	if _, err := m.delayMs(); err != nil {
		return err
	}
	return m.Properties.encode(&batch.Message{Key: m.Key, Value: m.Value}, new([]byte))
}

// encodedKeyValue returns the key and the value as a batch has them: an empty key is null, a nil value empty.
func (m *Record) encodedKeyValue() (key, value []byte) {
	if len(m.Key) > 0 {
		key = m.Key
	}
	if m.Value == nil {
		return key, []byte{}
	}
	return key, m.Value
}

func (m *Record) checkSizes() error {
	if len(m.Key) > protocol.MaxKeyLen {
		return fmt.Errorf("%w: %d bytes", ErrKeyTooLarge, len(m.Key))
	}
	if len(m.Value) > protocol.MaxValueLen {
		return fmt.Errorf("%w: %d bytes", ErrValueTooLarge, len(m.Value))
	}
	return nil
}

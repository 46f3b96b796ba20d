package client

import (
	"fmt"
	"testing"
)

// exampleTB lets an example start a fake broker, which lives as long as the test process.
type exampleTB struct{ testing.TB }

func (exampleTB) Helper()                      {}
func (exampleTB) Cleanup(func())               {}
func (exampleTB) Fatal(args ...any)            { panic(fmt.Sprint(args...)) }
func (exampleTB) Errorf(f string, args ...any) { panic(fmt.Sprintf(f, args...)) }

// StartExampleBroker starts a broker for the examples and returns its address.
func StartExampleBroker() string { return newFakeBroker(exampleTB{}).addr() }

// StartExampleBatchBroker is StartExampleBroker with a topic "orders".
func StartExampleBatchBroker() string {
	b := newFakeBroker(exampleTB{})
	b.addTopic("orders", 1)
	return b.addr()
}

// sole returns the member of a Consumer of a plain topic.
func (k *Consumer) sole() *member { return k.members.sessions()[0] }

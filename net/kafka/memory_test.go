package kafka

import "testing"

func TestMemory_LightConnectionDoesNotWaitBehindOthers(t *testing.T) {
	withAndWithoutTLS(t, func(t *testing.T, b *testBroker, c *testConn) {
		m := b.kafka.memory
		for _, all := range []reservation{{m.smallRequests, smallRequestBudget}, {m.produce, produceBudget}} {
			if err := all.budget.Acquire(t.Context(), all.bytes); err != nil {
				t.Fatal(err)
			}
			defer all.release()
		}
		for _, size := range []int{100, 32 << 10, 32 << 10, 32 << 10} {
			req := produceOf(size)
			c.send(req)
			c.expectProduced(req, 0)
		}
	})
}

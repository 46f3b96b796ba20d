package access

import "github.com/mortarmq/mortarmq/internal/waits"

// QuotaWaits counts how often each user's quotas have held it back, in no particular order.
func (c *Controller) QuotaWaits() (list []waits.WaitCount) {
	now := c.now()
	for name, p := range c.current.Load().byName {
		if n := p.publishWaits.Load(); n > 0 {
			list = append(list, waits.WaitCount{Subject: waits.Subject{Kind: waits.PublishQuota, User: name}, Count: n})
		}
		if n := p.consumeWaits.Load(); n > 0 {
			// A waiting Kafka Fetch is counted only once, however long it waits.
			list = append(list, waits.WaitCount{
				Subject: waits.Subject{Kind: waits.ConsumeQuota, User: name},
				Count:   n, Active: p.consumed.wait(now, quotaBurst) > 0,
			})
		}
	}
	return list
}

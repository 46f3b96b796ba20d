package history

import "slices"

// exclusion is a combination that fails through a known defect of the broker. No plan has it: the seed draws again.
// The checker makes no allowance for it, so deleting the row tests the fix.
type exclusion struct {
	behavior string
	applies  func(p *Plan) bool
}

var exclusions = []exclusion{
	{
		"The HTTP API and the RocketMQ listener cannot reach another node whose certificate comes from a private CA, " +
			"unless their own certificate file includes that CA.",
		func(p *Plan) bool {
			return p.leafOnly && p.replicaGroups*p.nodes > 1 && (p.uses(adminPort) || p.uses(rocketMQPort))
		},
	},
}

func (p *Plan) excluded() bool {
	return slices.ContainsFunc(exclusions, func(e exclusion) bool { return e.applies(p) })
}

func (p *Plan) uses(listener port) bool {
	return slices.ContainsFunc(p.clients(), func(c clientPlan) bool { return c.driver.port == listener })
}

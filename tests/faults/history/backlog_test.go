package history

import "testing"

// TLS rules sendfile out.
var sendfileBacklog = newScenario(func(p *Plan) bool {
	return p.backlog && !p.production && p.nodes > 1 && len(p.steps) == 2 &&
		p.steps[0].fault.name == "kill the leader"
}, sendfileNative, sendfileKafka)

func TestHistory_BacklogsLeaveBySendfileOnThreeNodes(t *testing.T) {
	sendfileBacklog.run(t)
}

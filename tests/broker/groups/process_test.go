package groups

import (
	"fmt"
	"os/exec"
	"testing"
)

func TestProcess_MayLeaveWithUnconfirmedAcksOnlyAfterItsBrokerWasKilled(t *testing.T) {
	for _, c := range []struct {
		exitCode                     int
		stopped, lostBroker, allowed bool
	}{
		{exitUnconfirmedAcks, true, true, true},
		{exitUnconfirmedAcks, true, false, false},
		{exitUnconfirmedAcks, false, true, false},
		{1, true, true, false},
	} {
		p := &process{stopped: c.stopped, lostBroker: c.lostBroker, ended: make(chan struct{})}
		p.cmd = exec.CommandContext(t.Context(), "sh", "-c", fmt.Sprint("exit ", c.exitCode))
		p.err = p.cmd.Run()
		close(p.ended)
		if err := p.failed(); (err == nil) != c.allowed {
			t.Errorf("%+v: got %v", c, err)
		}
	}
}

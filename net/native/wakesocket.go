package native

import (
	"fmt"
	"net"

	"github.com/panjf2000/gnet/v2"
)

// wakeSocket resumes a loop after its next poll. It is a socket pair, one end of which the loop polls along with its
// clients. A gnet task cannot serve this purpose: gnet drains its task queue, including tasks added meanwhile, before
// it polls again, so the loop would read no socket until all its writes were done.
type wakeSocket struct {
	writeEnd *net.UnixConn
	gnetLoop gnet.EventLoop // set by OnOpen
}

// wakeByte is what a wakeSocket sends; its value is irrelevant.
var wakeByte = []byte{0}

// signal makes the socket readable, and reports whether loop.rescheduleRun will be called. It never blocks, because a
// loop signals once and then waits.
func (d *wakeSocket) signal() bool {
	_, err := d.writeEnd.Write(wakeByte)
	return err == nil
}

// wakeSockets maps each loop to its wakeSocket. It does not change once the server accepts connections.
type wakeSockets map[gnet.EventLoop]*wakeSocket

// install gives each loop a wakeSocket. gnet must have no connections yet, because it enrolls each socket in the loop
// that has the fewest.
func (all wakeSockets) install(engine *gnet.Client, loops int) error {
	for range loops {
		writeEnd, polledEnd, err := socketPair()
		if err != nil {
			return err
		}
		d := &wakeSocket{writeEnd: writeEnd}
		if _, err = engine.EnrollContext(polledEnd, d); err == nil && (d.gnetLoop == nil || all[d.gnetLoop] != nil) {
			err = fmt.Errorf("only %d loops accepted a wake-up socket", len(all))
		}
		if err != nil {
			_ = writeEnd.Close()
			return err
		}
		all[d.gnetLoop] = d
	}
	return nil
}

// close closes the ends that gnet does not own.
func (all wakeSockets) close() {
	for _, d := range all {
		_ = d.writeEnd.Close()
	}
}

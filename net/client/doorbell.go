package client

import (
	"fmt"
	"net"

	"github.com/panjf2000/gnet/v2"
)

// doorbell resumes a loop after its next poll. gnet drains its task queue, including tasks added meanwhile, before it polls again, so a
// loop that continued its writes with another task would read no socket until they were done. The doorbell is a socket pair, one end
// of which the loop polls along with its clients.
type doorbell struct {
	button *net.UnixConn
	gl     gnet.EventLoop // set by OnOpen
}

// chime is what a doorbell sends; the value means nothing.
var chime = []byte{0}

// ring reports whether loop.resume will be called. It never blocks: a loop rings once and then waits.
func (d *doorbell) ring() bool {
	_, err := d.button.Write(chime)
	return err == nil
}

// doorbells has the doorbell of each loop. It does not change once the server accepts connections.
type doorbells map[gnet.EventLoop]*doorbell

// install gives each loop of an engine without connections a doorbell. gnet enrolls a socket in the loop that has the fewest.
func (all doorbells) install(engine *gnet.Client, loops int) error {
	for range loops {
		button, bell, err := socketPair()
		if err != nil {
			return err
		}
		d := &doorbell{button: button}
		if _, err = engine.EnrollContext(bell, d); err == nil && (d.gl == nil || all[d.gl] != nil) {
			err = fmt.Errorf("only %d loops accepted a wake-up socket", len(all))
		}
		if err != nil {
			_ = button.Close()
			return err
		}
		all[d.gl] = d
	}
	return nil
}

// close closes the ends that gnet does not own.
func (all doorbells) close() {
	for _, d := range all {
		_ = d.button.Close()
	}
}

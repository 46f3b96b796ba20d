package engine

import (
	"errors"

	"github.com/mortarmq/mortarmq/engine/port"
	"github.com/mortarmq/mortarmq/ring"
)

// openSleepers creates the objects that the coordinator and each delivery loop block on when they are idle. A simulated
// engine has none.
func (e *Engine) openSleepers(journals int) (own port.Sleeper, loops []port.Sleeper, err error) {
	if e.opts.Stepped {
		return nil, nil, nil
	}
	all := make([]port.Sleeper, 1+journals)
	for i := range all {
		s, err := ring.NewSleeper()
		if err != nil {
			return nil, nil, errors.Join(err, e.closeSleepers())
		}
		all[i], e.loopSleepers = s, append(e.loopSleepers, s)
	}
	return all[0], all[1:], nil
}

func (e *Engine) closeSleepers() (err error) {
	for _, s := range e.loopSleepers {
		err = errors.Join(err, s.Close())
	}
	return err
}

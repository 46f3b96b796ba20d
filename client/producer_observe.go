package client

import "context"

// sendAsync is SendAsync. If done is not nil, it gets the result too, under the rules of SendFunc's callback.
func (p *Producer) sendAsync(ctx context.Context, m *Record, done func(Result, error)) *Future {
	f := new(Future)
	if err := p.enqueue(ctx, m, p.opts.Route, f, done); err != nil {
		p.mu.Lock()
		p.unreportedFailures.add(f, err)
		p.mu.Unlock()
		f.finish(Result{Tag: m.Tag}, err)
		if done != nil {
			done(Result{Tag: m.Tag}, err)
		}
	}
	return f
}

package history

import "context"

const declaredLate event = "work queues that began as partitioned groups"

// declaresLate reports whether a step that creates g first does so without settings, as a worker would that came
// before the declaration. A restore could go back to between the two requests.
func (p *Plan) declaresLate(g *groupPlan) bool {
	return g.midway && g.kind == sharedGroup && p.mixedWith == "" &&
		!p.suffers("restore an older backup")
}

func (r *run) createWithoutSettings(ctx context.Context, g *groupPlan) error {
	r.count(declaredLate, 1)
	return retry(ctx, "creating "+g.name+" without settings", func() error {
		_, err := r.site.mortarmq(ctx, r.site.groups[0],
			"groups", "create", g.name, "--topic", topic, "--timeout="+requestTimeout.String())
		return err
	})
}

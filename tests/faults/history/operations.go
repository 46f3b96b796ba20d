package history

// Operations are changes that depend on the rest of the plan, so they are drawn last.
var (
	compaction = &change{name: "turn compaction on", prepare: ageMessages, apply: compact, prolongs: true}
	redrive    = &change{name: "redrive", prepare: awaitDeadLetter, apply: redriveMidway}
	rotation   = &change{name: "rotate the certificates", apply: rotate}
)

// addOperations gives operations to some steps that have a fault and no change.
func (p *Plan) addOperations(d dice) {
	for i, s := range p.steps {
		switch {
		case (s.change != nil && s.change != noChange) || s.fault.alone || s.fault == noFault:
		case p.survivors != nil && !p.mayTrim() && !p.has(compaction) && d.chance(80):
			s.change = compaction
		case p.production && !p.has(rotation) && d.chance(30):
			s.change = rotation
		case d.chance(35):
			p.planRedrive(d, i)
		}
	}
}

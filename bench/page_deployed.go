package bench

// The tables of perf-deployed.md.tmpl.

// Deployed is the table of the shapes beside Kafka.
func (c *comparison) Deployed() string { return deployedSheet(c.list).markdown() }

// TLS is the table of TLS against plain text.
func (c *comparison) TLS() string { return tlsSheet(c.list).markdown() }

// Followers is the table of backlogs on three nodes.
func (c *comparison) Followers() string { return followerSheet(c.list).markdown() }

// Model is the table of the modelled device.
func (c *comparison) Model() string { return modelSheet(c.list).markdown() }

// DeployedLosses is the table of the figures in which Kafka is clearly ahead, or keeps up while MortarMQ does not.
func (c *comparison) DeployedLosses() string {
	s := sheet{columns: []string{"", "Kafka†", "MortarMQ"}}
	for _, p := range kafkaPairings() {
		ours, kafka := p.sides(c.list)
		add := func(g *group, label string) {
			if g != nil && kafka != nil && (p.ahead(kafka, g) || g.overloaded() && !kafka.overloaded()) {
				theirs := p.cell(kafka)
				if kafka.overloaded() { // that excuses no loss
					theirs = kafka.spread(p.value).String() + ", although " + overloadedText
				}
				s.rows = append(s.rows, []string{label, theirs, p.cell(g)})
			}
		}
		add(ours, p.label)
		add(p.franzOf(c.list), p.label+" (franz-go)")
	}
	return s.markdown()
}

package history

import "fmt"

// Each producer and each group has a user of its own name.
const (
	// operatorUser administers the brokers, and can neither publish nor consume.
	operatorUser = "operator"
	// auditorUser reads the final state. It may have to transfer leadership, and listing transactions needs publish.
	auditorUser = "auditor"
	importUser  = "importer"
)

func redriveUser(g *groupPlan) string { return "redrive-" + g.name }

// user is an entry of the auth file.
type user struct {
	Name    string   `json:"name"`
	Digests []string `json:"token_digests"`
	Publish []string `json:"publish,omitzero"`
	Consume []string `json:"consume,omitzero"`
	Admin   []string `json:"admin,omitzero"`
	Groups  []string `json:"groups,omitzero"`
	Quota   int      `json:"publish_bytes_per_second,omitzero"`
}

// users gives everyone only the grants that the manual requires for their job.
func (p *Plan) users() []*user {
	all, theTopic := []string{"*"}, []string{topic}
	users := []*user{
		{Name: operatorUser, Admin: all},
		{Name: auditorUser, Admin: all, Publish: theTopic, Consume: []string{topic, importedTopic, queueTopic, "$dlq.*"}},
	}
	if p.floods {
		users = append(users, &user{Name: floodUser, Publish: []string{floodTopic}, Groups: []string{}})
	}
	if p.queuesJobs {
		users = append(users, &user{Name: schedulerUser, Publish: []string{queueTopic}, Groups: []string{}},
			&user{Name: queueWorkerUser, Consume: []string{queueTopic}, Groups: []string{limitedGroup, lateGroup}})
	}
	if p.imports {
		copied := []string{importedTopic}
		users = append(users, &user{Name: importUser, Admin: copied, Publish: copied, Consume: copied})
	}
	for _, producer := range p.producers {
		u := &user{Name: producer.name, Publish: theTopic, Groups: []string{}, Quota: producer.quota}
		if producer.driver.has(transactions) {
			u.Groups = []string{checkersName}
		} else if producer.usesKafkaTransactions() {
			u.Groups = []string{producer.name}
		}
		users = append(users, u)
	}
	for _, g := range filter(p.groups, func(g *groupPlan) bool { return g.kind != checkerGroup }) {
		u := &user{Name: g.name, Consume: theTopic, Groups: []string{g.name}}
		if g.commitsInTransactions() { // a transactional id needs a publish grant, on any topic
			u.Publish, u.Groups = []string{g.name + ".output"}, append(u.Groups, g.name+".*")
		}
		users = append(users, u, &user{
			Name: redriveUser(g), Publish: theTopic, Consume: []string{topic, "$dlq." + g.name},
			Groups: []string{"mortarmq.redrive"},
		})
	}
	for i := range when(p.offloads(), maxBacklogRereads) { // see startCopy
		name := fmt.Sprint("c", len(p.groups)+i)
		users = append(users, &user{Name: name, Consume: theTopic, Groups: []string{name}})
	}
	return users
}

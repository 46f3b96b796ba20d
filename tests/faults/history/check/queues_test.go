package check

import "testing"

// m3Overtakes has m3 start before m2 has ended.
func m3Overtakes(h *History) { h.Jobs[2].Started = h.Jobs[1].Started }

func keyOfM3(key string) edit {
	return func(h *History) { h.Messages[2].Key, h.Log[2].Key, h.Jobs[2].Key = key, key, key }
}

func withoutKeys(h *History) {
	for i := range h.Messages {
		h.Messages[i].Key, h.Log[i].Key, h.Jobs[i].Key = "", "", ""
	}
}

// redriven has g reject m3, and finish it after a redrive.
func redriven(h *History) {
	m3, at := h.Jobs[2], Position{0, 4}
	m3.Result, m3.Acknowledged = Rejected, 0
	h.Letters = []Letter{{Content: m3.Content, Group: "g", Reason: reasonRejected, Attempts: 1, Written: 20 * s}}
	h.Redrive = &Redrive{
		Group: "g", Copies: []Entry{{Content: m3.Content, At: at}},
		Jobs: []*Job{{Content: m3.Content, At: at, Group: "g", Result: Succeeded}},
	}
}

func copyRunBy(group string) edit {
	return func(h *History) {
		j := *h.Redrive.Jobs[0]
		j.Group = group
		h.Redrive.Jobs = append(h.Redrive.Jobs, &j)
	}
}

func TestCheck_OrderPerKeyAndRedrives(t *testing.T) {
	for _, c := range []struct {
		name  string
		want  Rule
		edits []edit
	}{
		{"a key runs ahead", Overtaken, []edit{shared, m3Overtakes}},
		{"another key runs ahead", "", []edit{shared, m3Overtakes, keyOfM3("other")}},
		{"messages without a key run ahead", "", []edit{shared, m3Overtakes, withoutKeys}},
		{"a delayed message runs ahead", "", []edit{shared, m3Overtakes, func(h *History) { h.Messages[2].Delay = s }}},
		{"a redrive", "", []edit{redriven}},
		{"a copy is run twice", "", []edit{redriven, copyRunBy("g")}},
		{"a copy reaches another group", Redelivered, []edit{redriven, copyRunBy("other")}},
		{"a copy is not run", Unfinished, []edit{redriven, func(h *History) { h.Redrive.Jobs = nil }}},
		{"a dead letter is left", Lost, []edit{redriven, func(h *History) { h.Redrive = &Redrive{Group: "g"} }}},
	} {
		h := honest()
		for _, e := range c.edits {
			e(h)
		}
		got := Check(h)
		if (c.want == "" && len(got) > 0) || (c.want != "" && (len(got) != 1 || got[0].Rule != c.want)) {
			t.Errorf("%s: got %v, want %q", c.name, got, c.want)
		}
	}
}

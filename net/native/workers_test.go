package native

import "testing"

type letterTask struct {
	letter byte
	order  *[]byte
}

func (l letterTask) run() { *l.order = append(*l.order, l.letter) }

func TestWorkers_ALightTaskPassesACrowdAndStarvesNone(t *testing.T) {
	var w workerPool
	var order []byte
	for _, letter := range []byte("ABCD") {
		w.submit(letterTask{letter, &order}, 1<<20)
	}
	for _, letter := range []byte("abcdef") {
		w.submit(letterTask{letter, &order}, 1000)
	}
	w.start(1, "test")
	w.stop()
	if string(order) != "aAbBcCdDef" {
		t.Errorf("the tasks ran as %s", order)
	}
}

package cputime

import (
	"testing"
	"testing/fstest"
)

func TestMeter_CountsNeverFall(t *testing.T) {
	root := fstest.MapFS{"proc/stat": {Data: []byte("cpu  10 0 20 60 1 1 1 7 3 0\ncpu0 1 2 3\n")}}
	thread := func(id, text string) { root["proc/self/task/"+id+"/schedstat"] = &fstest.MapFile{Data: []byte(text)} }
	m := Meter{Root: root}
	thread("1", "9000 4000 3\n")
	thread("2", "9000 5000 3\n")
	thread("3", "9000 6000 3\n")
	if c := m.Read(); c.WaitUs != 15 || c.RunUs != 27 || c.HostUs != 1e6 || c.StealUs != 70_000 || c.CPUs == 0 {
		t.Errorf("the first reading is %+v", c)
	}

	thread("1", "9000 6000 4\n")
	delete(root, "proc/self/task/2/schedstat")
	thread("3", "1000 1000 1\n") // its id was reused
	if c := m.Read(); c.WaitUs != 18 || c.RunUs != 28 || c.BusyUs != 320_000 || c.ThreadRunUs["1"] != 9 {
		t.Errorf("the second reading is %+v", c)
	}
}

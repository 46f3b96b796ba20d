package features

import (
	"slices"

	"github.com/mortarmq/mortarmq/bench/load"
	"github.com/mortarmq/mortarmq/bench/rows"
)

// longRounds is for the cells whose turns take a second or more.
const longRounds = rows.LeastPairs

// The floors of the operations.
var (
	goPublishFloor = viaGo.work(oneCaller).named("go, publish")
	goBatchesFloor = viaGoBatches.work(batches)
	startFloor     = command("version").named("mortarmq version")
	emptyGetFloor  = get("/").on(EmptyHTTP).named("empty HTTP handler")
)

// pair is a cell whose feature and figure its list gives.
type pair struct {
	variation   string
	work, floor Work
}

// cellsOf completes each pair with the other fields of like.
func cellsOf(like Cell, pairs ...pair) (cells []Cell) {
	for _, p := range pairs {
		like.Variation, like.Work, like.Floor = p.variation, p.work, p.floor
		cells = append(cells, like)
	}
	return cells
}

// operationCells are those of other languages, of the command line, and of an operator's work.
func operationCells() []Cell {
	return slices.Concat(scriptCells(), commandCells(), redriveCells(), queryCells(), listCells(), copyCells())
}

func scriptCells() []Cell {
	backlog := load.Job{Kind: load.Drain, Size: smallSize}
	fewWorkers := oneWorker
	fewWorkers.Handlers = few
	python := func(variation string, job load.Job) pair {
		return pair{variation, viaPython.work(job), viaFranz.work(job)}
	}
	javaScript := func(variation string, job load.Job) pair {
		return pair{variation, viaJavaScript.work(job), viaGo.work(job)}
	}
	return slices.Concat(
		cellsOf(Cell{Feature: "publish", Figure: Rate, Rounds: longRounds},
			python("1-caller", oneCaller), python("batches", batches),
			javaScript("1-caller", oneCaller), javaScript("64-callers", manyCallers)),
		cellsOf(Cell{Feature: "backlog", Figure: Rate, Rounds: longRounds}, python("100b", backlog)),
		cellsOf(Cell{Feature: "jobs", Figure: Rate, Rounds: longRounds},
			javaScript("1-worker", oneWorker), javaScript("8-workers", fewWorkers)))
}

func commandCells() []Cell {
	reading := viaGoBatches.work(load.Job{Kind: load.Drain, Size: smallSize})
	return slices.Concat(
		cellsOf(Cell{Feature: "publish", Figure: Rate, Rounds: longRounds},
			pair{"1-message", command("pub", emptyTopic, "hello").on(withMessages), startFloor},
			pair{"batches", pubLines, goBatchesFloor}),
		cellsOf(Cell{Feature: "backlog", Figure: Rate, Rounds: longRounds}, pair{"100b", subLines, reading}),
		cellsOf(Cell{Feature: "jobs", Figure: Rate, Rounds: longRounds},
			pair{"1-worker", subExec(1), shells(1)},
			pair{"8-workers", subExec(few), shells(few)}))
}

func redriveCells() []Cell {
	stream := viaGo.work(load.Job{Kind: load.Stream, Size: smallSize}).named("go, publish and read")
	return []Cell{{"redrive", "100b", redrive, stream, Rate, longRounds}}
}

// queryCells count requests, which one caller makes in turn.
func queryCells() []Cell {
	indexed, scan := find(indexedTopic), find(plainTopic)
	const topic = "/topics/" + plainTopic
	route := func(path string) Work { return get(path).on(withMessages) }
	return slices.Concat(
		cellsOf(Cell{Feature: "find", Figure: Rate},
			pair{"index", indexed, goPublishFloor},
			pair{"index", route("/topics/" + indexedTopic + "/find?key=" + soughtKey), indexed},
			pair{"scan", scan, read(plainTopic, 0).named("go, read all")},
			pair{"scan", command("find", plainTopic, "--key", soughtKey).on(withMessages), scan}),
		cellsOf(Cell{Feature: "show", Figure: Rate},
			pair{"cluster", route("/cluster"), emptyGetFloor},
			pair{"group", route(topic + "/groups/" + idleGroup), emptyGetFloor},
			pair{"messages", route(topic + "/messages?limit=50"), read(plainTopic, pageLength).named("go, read a page")},
			pair{"dead-letters", route("/dead-letters/" + failedGroup + "?limit=50"),
				read(plainTopic, pageLength).named("go, read a page")}))
}

// listCells count whole lists, except for the console's first page.
func listCells() []Cell {
	return cellsOf(Cell{Feature: "list", Figure: Rate, Rounds: longRounds},
		pair{"10k-topics", command("topics", "list").on(withManyTopics), listTopics},
		pair{"10k-topics", getAllPages("/topics").on(withManyTopics), listTopics},
		pair{"first-page", get("/topics?limit=50").on(withManyTopics), emptyGetFloor})
}

func copyCells() (cells []Cell) {
	for _, s := range []*Setup{backedUp("256k", 2, largeSize), backedUp("500-partitions", 500, smallSize)} {
		cells = append(cells,
			Cell{"backup", s.Name, takeBackup.on(s), copyAndSync.on(s), Bytes, longRounds},
			Cell{"restore", s.Name, restoreBackup.on(s), copyAndSync.on(s), Bytes, longRounds})
	}
	stream := viaFranz.work(load.Job{Kind: load.Stream, Size: importedSize}).named("franz, publish and read")
	return append(cells, Cell{"import", "1k", importTopic, stream, Bytes, longRounds})
}

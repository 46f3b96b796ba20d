package admin

import (
	"iter"
	"slices"
	"strings"

	"github.com/prometheus/client_golang/prometheus"
	dto "github.com/prometheus/client_model/go"
)

const maxTableLabels = 3

// labelTuple holds label names in alphabetical order, or their values.
type labelTuple [maxTableLabels]string

// columnSpec describes a metric whose series go into a seriesTable.
type columnSpec struct {
	name, help string
	kind       prometheus.ValueType
	labelNames labelTuple
	// labelOrder has the position of each of labelNames among the labels as they were declared.
	labelOrder []int
}

func newColumnSpec(kind prometheus.ValueType, name, help string, labels []string) *columnSpec {
	spec := &columnSpec{name: name, help: help, kind: kind}
	for i, label := range slices.Sorted(slices.Values(labels)) {
		spec.labelNames[i] = label
		spec.labelOrder = append(spec.labelOrder, slices.Index(labels, label))
	}
	return spec
}

// seriesTable holds one scrape's series of topics, partitions and groups. Prometheus's registry needs about 1 KiB for
// each series, which is more in total than the broker needs for the things that they describe. Here, metrics with the
// same labels share their rows, and a series takes 9 bytes.
type seriesTable struct {
	columns      map[string]*column // by name
	rowsByLabels map[labelTuple]*rowSet
	partitions   partitionsByTopic
}

// rowSet numbers the label values of the metrics that have the same label names.
type rowSet struct {
	numbers map[labelTuple]int
	labels  []labelTuple
	order   []int // the row numbers by their labels; set by sorted
}

// column has one metric's values by row number.
type column struct {
	*columnSpec
	rows    *rowSet
	values  []float64
	present []bool
}

func newSeriesTable() *seriesTable {
	return &seriesTable{
		columns: map[string]*column{}, rowsByLabels: map[labelTuple]*rowSet{}, partitions: partitionsByTopic{},
	}
}

// families returns the metrics that have series, by their name.
func (t *seriesTable) families() map[string]lazyFamily {
	families := map[string]lazyFamily{}
	for name, c := range t.columns {
		families[name] = lazyFamily{c.emptyFamily(), c.series()}
	}
	if len(t.partitions) > 0 {
		for m := range partitionValues {
			families[m.column.name] = lazyFamily{m.column.emptyFamily(), t.partitions.series(m)}
		}
	}
	return families
}

// add stores a series, unless it has a value already.
func (t *seriesTable) add(spec *columnSpec, value float64, labels []string) {
	var key labelTuple
	for i, position := range spec.labelOrder {
		key[i] = strings.ToValidUTF8(labels[position], "\uFFFD")
	}
	c := t.ensureColumn(spec)
	row := c.rows.ensureRow(key)
	for len(c.values) <= row {
		c.values, c.present = append(c.values, 0), append(c.present, false)
	}
	if !c.present[row] {
		c.values[row], c.present[row] = value, true
	}
}

func (t *seriesTable) ensureColumn(spec *columnSpec) *column {
	if c := t.columns[spec.name]; c != nil {
		return c
	}
	rows := t.rowsByLabels[spec.labelNames]
	if rows == nil {
		rows = &rowSet{numbers: map[labelTuple]int{}}
		t.rowsByLabels[spec.labelNames] = rows
	}
	c := &column{columnSpec: spec, rows: rows}
	t.columns[spec.name] = c
	return c
}

func (r *rowSet) ensureRow(key labelTuple) int {
	row, ok := r.numbers[key]
	if !ok {
		row = len(r.labels)
		r.numbers[key], r.labels = row, append(r.labels, key)
	}
	return row
}

// sorted returns the row numbers in the order of their labels. No row may be added afterwards.
func (r *rowSet) sorted() []int {
	if r.order == nil {
		r.numbers, r.order = nil, make([]int, len(r.labels))
		for row := range r.order {
			r.order[row] = row
		}
		slices.SortFunc(r.order, func(a, b int) int { return slices.Compare(r.labels[a][:], r.labels[b][:]) })
	}
	return r.order
}

func (c *columnSpec) emptyFamily() *dto.MetricFamily {
	return &dto.MetricFamily{Name: &c.name, Help: &c.help, Type: c.kind.ToDTO()}
}

// series yields the column's series in the order of their labels.
func (c *column) series() iter.Seq[*dto.Metric] {
	return func(yield func(*dto.Metric) bool) {
		for _, row := range c.rows.sorted() {
			if row < len(c.present) && c.present[row] && !yield(c.newSeries(&c.rows.labels[row], c.values[row])) {
				return
			}
		}
	}
}

func (c *columnSpec) newSeries(labels *labelTuple, value float64) *dto.Metric {
	m := &dto.Metric{Label: make([]*dto.LabelPair, len(c.labelOrder))}
	for i := range m.Label {
		m.Label[i] = &dto.LabelPair{Name: &c.labelNames[i], Value: &labels[i]}
	}
	if c.kind == prometheus.CounterValue {
		m.Counter = &dto.Counter{Value: &value}
	} else {
		m.Gauge = &dto.Gauge{Value: &value}
	}
	return m
}

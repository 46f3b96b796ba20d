package benchreport

import "fmt"

// Bar is one labelled figure of a bar chart.
type Bar struct {
	Label string
	Value float64
}

// The layout of a bar chart in pixels. The labels are to the left of the bars.
const (
	barsLeft, longestBar = 220, 450
	barHeight, barPitch  = 24, 36
)

// BarChart draws positive figures from zero, and highlights the first.
func BarChart(file, title string, bars []Bar) Chart {
	largest := 0.0
	for _, bar := range bars {
		largest = max(largest, bar.Value)
	}
	var b canvas
	b.begin(title, plotTop+barPitch*len(bars))
	b.text(plotLeft, 22, `font-size="15" font-weight="600"`, title)
	for i, bar := range bars {
		top, length := float64(plotTop+barPitch*i), longestBar*bar.Value/largest
		fmt.Fprintf(&b, `<rect x="%d" y="%.0f" width="%.1f" height="%d" fill="%s"/>`+"\n",
			barsLeft, top, length, barHeight, systemColors[min(i, 1)])
		b.text(barsLeft-10, top+17, `text-anchor="end"`, bar.Label)
		b.text(barsLeft+length+8, top+17, `text-anchor="start"`, Number(bar.Value))
	}
	return Chart{file, title, b.String() + "</svg>\n"}
}

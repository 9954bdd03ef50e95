package chart

import (
	"fmt"
	"html"
	"html/template"
	"slices"
)

// Chart is a set of lines over two axes.
type Chart struct {
	Title string
	X, Y  Axis
	Lines []Line

	bars bool // each line is a bar, and the vertical axis has their names
}

// Line connects points.
type Line struct {
	Name   string
	Points []Point
}

// Point is in the units of the axes.
type Point struct{ X, Y float64 }

// Bars returns a chart with a horizontal bar for each name. At least one value must be above 0.
func Bars(title, unit string, names []string, values []float64) Chart {
	c := Chart{Title: title, X: Linear(unit, slices.Max(values)), Y: Axis{Min: -float64(len(names)), Max: 1}, bars: true}
	for i, name := range names {
		y := -float64(i)
		c.Y.Ticks = append(c.Y.Ticks, Tick{y, name})
		c.Lines = append(c.Lines, Line{Points: []Point{{0, y}, {values[i], y}}})
	}
	return c
}

// Area draws the grid as a path, and the lines as polylines of the classes line0, line1 and so on. It stretches to any
// size.
func (c Chart) Area(description string) template.HTML {
	b := fmt.Appendf(nil, `<svg viewBox="0 0 100 100" preserveAspectRatio="none" role="img" aria-label="%s"><path d="`,
		html.EscapeString(description))

	// Coordinates are percentages. In SVG, y grows downwards, so it is subtracted from 100.
	for _, t := range c.X.Ticks {
		b = fmt.Appendf(b, "M%.2f 0V100", c.X.percent(t.At))
	}

	for _, t := range c.Y.Ticks {
		b = fmt.Appendf(b, "M0 %.2fH100", 100-c.Y.percent(t.At))
	}

	b = append(b, `"/>`...)
	for i, line := range c.Lines {
		b = fmt.Appendf(b, `<polyline class="line%d" points="`, i)
		if len(line.Points) == 1 { // a line of no length can be shown as a dot
			line.Points = slices.Repeat(line.Points, 2)
		}
		for _, p := range line.Points {
			b = fmt.Appendf(b, "%.1f,%.1f ", c.X.percent(p.X), 100-c.Y.percent(p.Y))
		}
		b = append(b, `"/>`...)
	}

	return template.HTML(append(b, "</svg>"...))
}

// colours are the colours of the lines. If there are more lines, the colours repeat with dashes.
var colours = []string{"#2459c9", "#d55e00", "#008a63", "#b0479a", "#b58900", "#3fa7d6", "#444444"}

// pictureStyle is the style sheet of a picture. Every rule is limited to the class picture, because the style of an
// inline SVG applies to the whole page.
const pictureStyle = `.picture{font:14px sans-serif;fill:#191c22}.picture svg{overflow:visible}` +
	`.picture path,.picture polyline{fill:none;vector-effect:non-scaling-stroke;stroke:#d5d9e0}` +
	`.picture polyline{stroke-width:2.5;stroke-linejoin:round;stroke-linecap:round}` +
	`.picture.bars svg polyline[class]{stroke:#2459c9;stroke-width:16;stroke-linecap:butt;stroke-dasharray:none}`

// SVG draws a picture with title, labels and legend. It can be a file, or a part of a page.
func (c Chart) SVG() template.HTML {
	// These are the size and the margins of the plot area, in pixels.
	const width, top, rowHeight = 620, 50, 24
	left := 90
	height := max(330, rowHeight*len(c.Lines))
	class := "picture"
	if c.bars {
		left = 290 // room for the names of the bars
		height = 30 * (len(c.Lines) + 1)
		class = "picture bars"
	}

	b := fmt.Appendf(nil, `<svg xmlns="http://www.w3.org/2000/svg" class="%s" width="980" height="%[2]d" `+
		`viewBox="0 0 980 %[2]d"><style>%s`, class, top+height+60, pictureStyle)
	for i := range c.Lines {
		b = fmt.Appendf(b, ".picture .line%d{stroke:%s;stroke-dasharray:%s}", i, colours[i%len(colours)],
			[]string{"none", "7 6", "1 5"}[i/len(colours)%3])
	}

	// The plot area is a nested svg element. Texts are placed relative to it, and overflow into the margins.
	b = fmt.Appendf(b, `</style><rect width="100%%" height="100%%" fill="white"/>`+
		`<svg x="%d" y="%d" width="%d" height="%d">%s`, left, top, width, height, c.Area(c.Title))

	text := func(s, attributes string, values ...any) {
		b = fmt.Appendf(b, "<text %s>%s</text>", fmt.Sprintf(attributes, values...), html.EscapeString(s))
	}

	text(c.Title, `y="-22" font-size="17" font-weight="bold"`)
	text(c.X.Name, `x="%d" y="%d" text-anchor="middle"`, width/2, height+48)
	text(c.Y.Name, `transform="rotate(-90)" x="%d" y="-68" text-anchor="middle"`, -height/2)
	for _, t := range c.X.Ticks {
		text(t.Label, `x="%.2f%%" y="%d" text-anchor="middle"`, c.X.percent(t.At), height+22)
	}

	for _, t := range c.Y.Ticks {
		text(t.Label, `x="-8" y="%.2f%%" dy="5" text-anchor="end"`, 100-c.Y.percent(t.At))
	}

	// The legend is to the right of the plot area. Bars have no entry there.
	for i, line := range c.Lines {
		if line.Name != "" {
			y := 8 + i*rowHeight
			b = fmt.Appendf(b, `<polyline class="line%d" points="%d,%d %d,%[3]d"/>`, i, width+20, y, width+44)
			text(line.Name, `x="%d" y="%d"`, width+52, y+5)
		}
	}
	return template.HTML(append(b, "</svg></svg>\n"...))
}

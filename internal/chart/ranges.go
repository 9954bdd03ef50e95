package chart

import (
	"cmp"
	"fmt"
	"html"
	"html/template"
	"strings"
)

// Ranges is a bar chart of repeated measurements. Its texts do not wrap: about 35 characters fit on a phone.
type Ranges struct {
	Title   string
	Bars    []Range
	Caption []string // lines below the axis
}

// Range is a bar that ends at Value, with a line from Min to Max.
type Range struct {
	Name            string
	Label           string // Value as text
	Value, Min, Max float64
}

// SVG draws a picture that can be a file, or a part of a page. It has its own background, so it is readable on dark
// pages. Horizontal positions are percentages, so a page can make it narrower without shrinking the texts.
func (r Ranges) SVG() template.HTML {
	const top, rowHeight, captionHeight = 44, 56, 17 // in pixels
	bottom := top + rowHeight*len(r.Bars)

	highest := 0.0
	description := []string{r.Title}
	for _, bar := range r.Bars {
		highest = max(highest, bar.Value, bar.Max)
		description = append(description, bar.Name+": "+bar.Label)
	}
	axis := Linear("", cmp.Or(highest, 1))

	b := fmt.Appendf(nil, `<svg xmlns="http://www.w3.org/2000/svg" class="ranges" width="520" height="%d" role="img" `+
		`aria-label="%s" font-family="Helvetica,Arial,sans-serif" font-size="14" fill="#191c22">`+
		`<rect width="100%%" height="100%%" rx="8" fill="#f4f6f9"/><svg x="4%%" width="92%%" overflow="visible">`,
		bottom+40+captionHeight*len(r.Caption), html.EscapeString(strings.Join(description, "; ")))

	text := func(s string, x float64, y int, attributes string) {
		b = fmt.Appendf(b, "\n"+`<text x="%.2f%%" y="%d" %s>%s</text>`, x, y, attributes, html.EscapeString(s))
	}
	line := func(x1, x2 float64, y1, y2 int) {
		b = fmt.Appendf(b, `<line x1="%.2f%%" x2="%.2f%%" y1="%d" y2="%d" stroke="#191c22"/>`, x1, x2, y1, y2)
	}

	text(r.Title, 0, 28, `font-weight="bold"`)
	for i, bar := range r.Bars {
		y := top + i*rowHeight
		text(bar.Name, 0, y+14, "")
		text(bar.Label, 100, y+14, `text-anchor="end" font-weight="bold"`)
		b = fmt.Appendf(b, `<rect y="%d" width="%.2f%%" height="22" fill="#5b8def"/>`, y+21, axis.percent(bar.Value))

		if bar.Min < bar.Max {
			from := axis.percent(bar.Min)
			to := axis.percent(bar.Max)
			line(from, to, y+32, y+32)
			line(from, from, y+26, y+38)
			line(to, to, y+26, y+38)
		}
	}

	// A linear axis has three ticks. The outer labels point inwards, so that they stay in the picture.
	line(0, 100, bottom-4, bottom-4)
	for i, anchor := range []string{"start", "middle", "end"} {
		x := axis.percent(axis.Ticks[i].At)
		line(x, x, bottom-4, bottom)
		text(axis.Ticks[i].Label, x, bottom+14, `font-size="12" text-anchor="`+anchor+`"`)
	}

	for i, caption := range r.Caption {
		text(caption, 0, bottom+40+i*captionHeight, `font-size="12" fill="#4b5260"`)
	}
	return template.HTML(append(b, "</svg></svg>\n"...))
}

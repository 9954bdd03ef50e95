package cli

import (
	"slices"
	"strings"
	"unicode/utf8"
)

// fitList returns the rows of a list, with its heading first, so that each fits into one line of the given width. It
// leaves out optional columns, and then shortens the widest cells. whole says that neither was necessary.
func (t *Table) fitList(width int) (rows [][]string, whole bool) {
	rows = t.printableRows()

	needed := make([]int, len(t.Head))
	for _, row := range rows {
		for i, text := range row {
			needed[i] = max(needed[i], utf8.RuneCountInString(text))
		}
	}
	granted := t.shareWidth(needed, width)

	for n, row := range rows {
		rows[n] = nil
		for i, text := range row {
			if granted[i] > 0 {
				rows[n] = append(rows[n], shorten(text, granted[i]))
			}
		}
	}

	return rows, slices.Equal(granted, needed)
}

// shareWidth returns the width that each column gets, or 0 for one that is left out.
func (t *Table) shareWidth(needed []int, width int) []int {
	granted := make([]int, len(needed))
	room := width + columnGap // The last column needs no gap.

	for i, title := range t.Head {
		if !slices.Contains(t.Optional, title) {
			granted[i] = needed[i]
			room -= needed[i] + columnGap
		}
	}

	for _, title := range t.Optional {
		i := slices.Index(t.Head, title)
		if i >= 0 && needed[i]+columnGap <= room {
			granted[i] = needed[i]
			room -= needed[i] + columnGap
		}
	}

	for room < 0 && slices.Max(granted) > shortenedMin {
		widest := slices.Index(granted, slices.Max(granted))
		granted[widest]--
		room++
	}
	return granted
}

// shorten replaces a part of a text with an ellipsis. A sentence loses its end. A name loses its middle, because the
// names of topics and identities mostly differ at their ends.
func shorten(text string, width int) string {
	letters := []rune(text)
	if len(letters) <= width {
		return text
	}

	head := width / 3
	if strings.Contains(text, " ") {
		head = width - 1
	}

	tail := width - head - 1
	return string(letters[:head]) + "…" + string(letters[len(letters)-tail:])
}

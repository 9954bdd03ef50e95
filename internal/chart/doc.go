// Package chart draws lines and bars as SVG, for the web page and for the reports of benchmarks.
//
// Chart.Area draws the grid and the lines, and leaves texts and colours to the page around it. Chart.SVG puts the same
// area into a picture that needs nothing else. Ranges draws bars with the spread of repeated measurements.
package chart

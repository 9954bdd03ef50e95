package units_test

import (
	"testing"
	"time"

	"github.com/waxwing-mq/waxwing/internal/units"
)

func TestParseTime(t *testing.T) {
	now := time.Date(2027, 3, 31, 12, 0, 0, 0, time.UTC)

	// The two numbers are the hours from now, for a flag of the past and for one of the future.
	for text, want := range map[string][2]time.Duration{
		"2h": {-2, 2}, "-2h": {-2, -2}, "+1d": {24, 24},
		"2027-03-31": {-12, -12}, "2027-03-31T15:00Z": {3, 3}, "2027-03-31T15:00:00.000+02:00": {1, 1},
		"2027-03-31 15:00:00+00": {3, 3}, "2027-03-31T15:00:00+0200": {1, 1}, "2027-03-31 15:00:00 -0100": {4, 4},
		"2027-03-31 15:00:00.000 UTC": {3, 3}, "2027-03-31 15:00:00.000": {3, 3}, "2027-03-31 15:00 utc": {3, 3},
		"2027-03-31 15:00:00 +0200 CEST": {1, 1}, "2027-03-31t15:00:00z": {3, 3}, "1w": {-168, 168},
		"2027-03-31T15:00:00 0200": {1, 1}, "2027-03-31T15:00:00 02:00": {1, 1}, "2027-03-31 15:00 +0200 UTC": {1, 1},
	} {
		for i, direction := range []units.Direction{units.Past, units.Future} {
			got, err := units.ParseTime(text, now, direction)
			if err != nil || got.Sub(now) != want[i]*time.Hour {
				t.Errorf("%s in direction %d: got %v, %v", text, direction, got, err)
			}
		}
	}

	for _, text := range []string{"", "-", "--2h", "2", "tomorrow", "2027-03-31T15:00:00", "2027-02-30",
		"2027-03-31 15:00", "2027-03-31 15:00:00.123456", "2027-03-31 15:00:00 CET"} {
		if got, err := units.ParseTime(text, now, units.Past); err == nil {
			t.Errorf("%q is read as %v", text, got)
		}
	}
}

package units_test

import (
	"testing"
	"time"

	"github.com/waxwing-mq/waxwing/internal/units"
)

func TestParseDuration(t *testing.T) {
	for text, want := range map[string]time.Duration{"0": 0, "0s": 0, "500ms": 500 * time.Millisecond,
		"1d": 24 * time.Hour, "1d12h": 36 * time.Hour, "168h0m0s": 168 * time.Hour,
		"36500d": 36_500 * 24 * time.Hour, "2w": 14 * 24 * time.Hour, " 5s": 5 * time.Second,
		"1.5d": 36 * time.Hour} {
		if got, err := units.ParseDuration(text); got != want || err != nil {
			t.Errorf("%s is %v, %v; want %v", text, got, err, want)
		}
	}
	for _, text := range []string{"", "5", "d", "-1s", "-1d", "1d-1h", "1dd", "1,5d", "2M", "110000d", "65535d2000000h"} {
		if got, err := units.ParseDuration(text); err == nil {
			t.Errorf("%q is read as %v", text, got)
		}
	}
}

func TestParseSize(t *testing.T) {
	for text, want := range map[string]uint64{"0": 0, "512": 512, "10GiB": 10 << 30, "10GB": 10e9, "3 KiB": 3072,
		" 1kB": 1000, "1Gi": 1 << 30, "1gb": 1e9, "10G": 10e9, "1.5GiB": 3 << 29, "9007199254740993": 1<<53 + 1} {
		if got, err := units.ParseSize(text); got != want || err != nil {
			t.Errorf("%s is %v, %v; want %v", text, got, err, want)
		}
	}
	for _, text := range []string{"", "GiB", "-1", "1,5GiB", "0.5", "1.500", "0.0001kB", "1e3", "8388608TiB"} {
		if got, err := units.ParseSize(text); err == nil {
			t.Errorf("%q is read as %v", text, got)
		}
	}
}

func TestDurationsPrintAsPeopleWriteThem(t *testing.T) {
	for _, text := range []string{"365d", "1d12h", "1d30s", "1h30m", "10h", "10m", "1h5s", "1m30s", "1.5s", "20ms", "0s",
		"83333d8h"} {
		if d, err := units.ParseDuration(text); err != nil || units.Duration(d).String() != text {
			t.Errorf("%s is printed as %v, %v", text, units.Duration(d), err)
		}
	}
}

package main

import (
	"io"
	"strings"
	"time"

	cdx "github.com/CycloneDX/cyclonedx-go"
)

// writeSBOM lists the modules that are linked into a binary, and the standard library, in CycloneDX.
func (r *release) writeSBOM(b binary) error {
	var modules []cdx.Component
	for _, m := range b.modules {
		modules = append(modules, m.component())
	}

	program := module{path: "github.com/waxwing-mq/waxwing", version: "v" + r.version,
		licences: []string{"Apache-2.0"}}.component()
	program.Type = cdx.ComponentTypeApplication
	bom := cdx.NewBOM()
	bom.Metadata = &cdx.Metadata{Timestamp: r.time.Format(time.RFC3339), Component: &program}
	bom.Components = &modules
	return create(r.path(b.os, b.arch+".cdx.json"), func(w io.Writer) error {
		return cdx.NewBOMEncoder(w, cdx.BOMFileFormatJSON).SetPretty(true).Encode(bom)
	})
}

func (m module) component() cdx.Component {
	var licences cdx.Licenses
	for _, id := range m.licences {
		licences = append(licences, cdx.LicenseChoice{License: &cdx.License{ID: id}})
	}
	purl := "pkg:golang/" + m.path + "@" + strings.ReplaceAll(m.version, "+", "%2B")
	return cdx.Component{Type: cdx.ComponentTypeLibrary, Name: m.path, Version: m.version, PackageURL: purl, BOMRef: purl,
		Licenses: &licences}
}

package protocol_test

import (
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"path/filepath"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/test/harness/golden"
)

// chapters assigns the source files to the chapters of the catalog.
var chapters = []struct{ title, files string }{
	{"Connections", "connection members"},
	{"Publishing", "publish plainpublish schedule transaction"},
	{"Subscriptions", "subscribe"},
	{"Consuming in a group", "consume take"},
	{"Request and reply", "call"},
	{"Topic management", "topic check preview"},
	{"Group management", "group dead recordstatus"},
	{"Policy and identities", "policy identity quota"},
	{"Certificates and revocation", "certificate revocation"},
	{"Cluster management", "cluster fence"},
	{"Storage and backup", "storage tier snapshot import"},
}

// TestCatalog generates the frame catalog from the declarations of this package.
func TestCatalog(t *testing.T) {
	page := golden.Page{Path: "docs/reference/frames.md", Title: "Frame catalog",
		Command: "go test ./protocol -run TestCatalog -update"}
	page.Check(t, newCatalog(t).text.String(), *update)
}

type catalog struct {
	text      strings.Builder
	types     map[string]*ast.TypeSpec
	inFile    map[string][]string         // the type names of each file, in order
	constants map[string][]*ast.ValueSpec // by type name
	kinds     map[string]protocol.Kind    // the client's kinds, by type name
	names     map[string]string           // the Markdown for each name that a comment may use
	written   map[string]bool             // by type name
}

func newCatalog(t *testing.T) *catalog {
	c := &catalog{types: map[string]*ast.TypeSpec{}, inFile: map[string][]string{},
		constants: map[string][]*ast.ValueSpec{}, kinds: map[string]protocol.Kind{}, names: map[string]string{},
		written: map[string]bool{}}
	c.parse(t)

	betweenNodes := peerTables(t)
	for _, k := range protocol.Kinds() {
		if betweenNodes[k.String()] == nil {
			c.kinds[layoutOf(k).value.Type().Name()] = k
			c.names[k.String()] = fmt.Sprintf("[%v](#%d-%s)", k, k, strings.ToLower(k.String()))
			c.names[c.constantOf(k).Names[0].Name] = c.names[k.String()]
		}
	}

	c.text.WriteString("This page lists every frame of the [wire protocol](../../PROTOCOL.md), which defines the " +
		"types and common fields.\n")
	for _, chapter := range chapters {
		fmt.Fprintf(&c.text, "\n## %s\n", chapter.title)
		for file := range strings.FieldsSeq(chapter.files) {
			for _, name := range c.inFile[file+".go"] {
				if k, ok := c.kinds[name]; ok {
					c.writeStruct(fmt.Sprintf("%d %v", k, k), layoutOf(k))
				}
			}
		}
	}

	for name, k := range c.kinds {
		if !c.written[name] {
			t.Errorf("add the file of %v to chapters, or describe the frame in docs/internals/links.md", k)
		}
	}
	return c
}

// parse collects the package's types and typed constants.
func (c *catalog) parse(t *testing.T) {
	files, _ := filepath.Glob("*.go")
	for _, file := range slices.DeleteFunc(files, func(f string) bool { return strings.HasSuffix(f, "_test.go") }) {
		source, err := parser.ParseFile(token.NewFileSet(), file, nil, parser.ParseComments)
		if err != nil {
			t.Fatal(err)
		}

		for node := range ast.Preorder(source) {
			switch node := node.(type) {
			case *ast.GenDecl:
				if node.Tok == token.TYPE {
					spec := node.Specs[0].(*ast.TypeSpec)
					spec.Doc = node.Doc
					c.types[spec.Name.Name] = spec
					c.inFile[file] = append(c.inFile[file], spec.Name.Name)
				}
			case *ast.ValueSpec:
				if name, ok := node.Type.(*ast.Ident); ok && len(node.Values) == 1 {
					c.constants[name.Name] = append(c.constants[name.Name], node)
				}
			}
		}
	}
}

func valueOf(constant *ast.ValueSpec) string { return constant.Values[0].(*ast.BasicLit).Value }

func (c *catalog) constantOf(k protocol.Kind) *ast.ValueSpec {
	all := c.constants["Kind"]
	return all[slices.IndexFunc(all, func(v *ast.ValueSpec) bool { return valueOf(v) == fmt.Sprint(uint8(k)) })]
}

// writeStruct writes a frame or a struct, followed by the types that it is the first to use.
func (c *catalog) writeStruct(title string, l layout) {
	name := l.value.Type().Name()
	c.writeHeading(title, name)
	if k, ok := c.kinds[name]; ok && c.constantOf(k).Comment != nil {
		fmt.Fprintf(&c.text, "\n%s\n", c.sentence(c.constantOf(k).Comment))
	}

	fields := l.fields()
	isMap := l.message.Kind().Management()
	switch {
	case len(fields) == 0:
		c.text.WriteString("\nThe map is empty.\n")
	case isMap:
		c.text.WriteString("\n| Key | Type | Description |\n|---|---|---|\n")
	default:
		c.text.WriteString("\n| Position | Field | Type | Description |\n|---|---|---|---|\n")
	}

	for i, f := range fields {
		if !isMap {
			fmt.Fprintf(&c.text, "| %d ", i)
		}
		c.writeField(name, f)
	}

	for _, f := range fields {
		inner := f.named.Type().Name()
		_, isFrame := c.kinds[inner]
		switch {
		case c.written[inner] || isFrame:
		case f.isStruct():
			c.writeStruct(inner, layout{l.message, f.named})
		case c.constants[inner] != nil && c.types[inner] != nil:
			c.writeValues(inner)
		}
	}
}

func (c *catalog) writeHeading(title, typeName string) {
	c.written[typeName] = true
	name := title[strings.LastIndex(title, " ")+1:]
	comment := strings.TrimPrefix(c.types[typeName].Doc.Text(), typeName)
	fmt.Fprintf(&c.text, "\n### %s\n\n%s%s", title, name, c.markdown(comment))
}

func (c *catalog) writeField(owner string, f wireField) {
	inner := f.named.Type().Name()
	link := fmt.Sprintf("[%s](#%s)", inner, strings.ToLower(inner))
	if k, ok := c.kinds[inner]; ok {
		link = "the fields of " + c.names[k.String()]
	}

	switch {
	case f.Anonymous:
		fmt.Fprintf(&c.text, "| ... | %s | Its keys are part of this map. |\n", link)
		return
	case f.isStruct():
		f.wireType = strings.TrimSuffix(f.wireType, inner) + link
	case c.types[inner] != nil:
		f.wireType += " (" + link + ")"
	}

	description := f.Tag.Get("doc")
	if values := f.Tag.Get("enum"); values != "" && c.types[inner] == nil {
		description += " One of `" + strings.ReplaceAll(values, ",", "`, `") + "`."
	}
	declared := c.field(owner, f.Name)
	comment := c.sentence(declared.Doc, declared.Comment)
	if rest, ok := strings.CutPrefix(comment, f.Name+" "); ok {
		comment = "`" + f.name + "` " + rest
	}
	fmt.Fprintf(&c.text, "| `%s` | %s | %s |\n", f.name, f.wireType, strings.TrimSpace(description+" "+comment))
}

// field returns the declaration of a struct's field.
func (c *catalog) field(owner, name string) *ast.Field {
	if underlying, ok := c.types[owner].Type.(*ast.Ident); ok {
		return c.field(underlying.Name, name)
	}

	fields := c.types[owner].Type.(*ast.StructType).Fields.List
	return fields[slices.IndexFunc(fields, func(f *ast.Field) bool {
		return slices.ContainsFunc(f.Names, func(n *ast.Ident) bool { return n.Name == name })
	})]
}

// writeValues writes an enumeration. A number is followed by its constant's name without the prefix.
func (c *catalog) writeValues(typeName string) {
	c.writeHeading(typeName, typeName)
	c.text.WriteString("\n| Value | Description |\n|---|---|\n")
	for _, constant := range c.constants[typeName] {
		value := strings.ReplaceAll(valueOf(constant), `"`, "`")
		if value[0] != '`' {
			_, name, _ := strings.Cut(wireName(reflect.StructField{Name: constant.Names[0].Name,
				Type: reflect.TypeFor[int]()}), "_")
			value += " `" + name + "`"
		}
		fmt.Fprintf(&c.text, "| %s | %s |\n", value, c.sentence(constant.Doc, constant.Comment))
	}
}

// sentence joins comments into one capitalized line that ends with a period.
func (c *catalog) sentence(comments ...*ast.CommentGroup) string {
	var words []string
	for _, comment := range comments {
		words = append(words, strings.Fields(comment.Text())...)
	}
	if len(words) == 0 {
		return ""
	}

	text := strings.TrimSuffix(strings.Join(words, " "), ".")
	return c.markdown(strings.ToUpper(text[:1]) + text[1:] + ".")
}

var (
	frameName   = regexp.MustCompile("`[^`]*`|" + `\b(Kind[A-Z]\w+|[A-Z][A-Z_]+)\b`)
	fieldLink   = regexp.MustCompile(`\[(\w+)\.(\w+)\]`)
	sectionName = regexp.MustCompile(`"([^"]+)" in PROTOCOL\.md`)
	jsonName    = regexp.MustCompile(`json:"(\w+)`)
)

// markdown turns a comment's references to frames, fields and pages into links and wire names.
func (c *catalog) markdown(comment string) string {
	comment = frameName.ReplaceAllStringFunc(comment, func(name string) string {
		if link, ok := c.names[name]; ok {
			return link
		}
		return name
	})
	comment = fieldLink.ReplaceAllStringFunc(comment, func(link string) string {
		m := fieldLink.FindStringSubmatch(link)
		return "`" + jsonName.FindStringSubmatch(c.field(m[1], m[2]).Tag.Value)[1] + "`"
	})
	comment = sectionName.ReplaceAllStringFunc(comment, func(reference string) string {
		title := sectionName.FindStringSubmatch(reference)[1]
		return fmt.Sprintf("[%s](../../PROTOCOL.md#%s)", title, strings.ReplaceAll(strings.ToLower(title), " ", "-"))
	})
	return strings.NewReplacer("docs/reference/errors.md", "[Error codes](errors.md)", "\n  - ", "\n- ",
		"\n    ", "\n  ").Replace(comment)
}

package oracle

import (
	"fmt"
	"math/rand/v2"
	"regexp"
	"strings"
)

// family describes generated sequences. In its texts, ";" parts steps, and each <A|B> is replaced by one choice. P
// stands for a partition, the same one throughout a move.
type family struct {
	name         string
	versions     []int16
	begin, final string
	moves        []string // a move that is listed twice is twice as likely
}

const readAll = "c fetch t/0; c fetch t/1; c fetch t/0 committed; c fetch t/1 committed; c offsets stable"

var families = []family{
	{"idempotence", []int16{3, 7, 9, versionLast}, "c create; i init; j init", readAll, []string{
		"<i|j|n> produce P count=<1|2|3> time=<1|5|9> shape=<plain|plain|null|empty|headers>",
		"<i|j> produce P count=<1|2> codec=<none|gzip|snappy|lz4>",
		"<i|j> produce P",
		"<i|j> produce P <skip=1|skip=-1|skip=-2|sequence=0|stale>",
		"<i|j> repeat produce",
		"<i|j> <bump|bump|init|init resume>",
		"c fetch P from=<0|1|2|4|99>",
		"c list P time=<-1|-2|0|5|6|99>",
		"c <list P|list P|trim P to=1|delete; c create>",
	}},
	{"transactions", []int16{1, 4, versionKIP890 - 1, versionLast, versionLast, versionLast},
		"c create; p init id=x; q init id=<x|y|y>; p init", readAll, []string{
			"p add P; p produce P count=<1|2>",
			"p add P; p produce P",
			"q add P; q produce P",
			"<p|q|n> produce P <||stale|skip=1>",
			"p add-group; p stage P offset=<1|2|3>",
			"<q add-group; q stage|q stage|p stage|c store> P offset=<4|5|6>",
			"<p|p|q> <commit|commit|abort>",
			"<p|q> <commit|abort> <||stale>",
			"<p|q> repeat <produce|end|end|init|stage>",
			"<p|q> <init|init resume|init resume stale|transaction>",
			"c <fetch|list> P <committed|>",
			"c offsets <stable|all>",
		}},
	// Kafka chooses the next leader by a hash of random ids, so there is never more than one candidate.
	{"groups", []int16{1, 3, 5, versionLast}, "c create; a join; b join", "c group; c offsets", memberMoves("a|b")},
	{"static members", []int16{versionStatic, versionLast}, "c create; a join; s join instance=i; z join instance=i",
		"c group; c offsets", append(memberMoves("a|a|s|z"), "<s|z> join restart")},
	// The second heartbeat of a move reports what the first one has got.
	{"consumers", []int16{versionKIP848, versionLast}, "c create; c create u/0; a beat; a beat; b beat; b beat",
		"a beat; c consumers; c offsets", []string{
			"a beat; a beat",
			"b beat; b beat",
			"d beat; d beat",
			"a beat <keep|topics=t|topics=u|topics=t,u|topics=missing|epoch=0>; a beat",
			"b beat <keep|topics=t|topics=u|topics=t,u|topics=missing|epoch=0>; b beat",
			"<a|b|d> beat epoch=-1",
			"<a|b|c> store P offset=<1|2|3> <||previous|generation=1000>",
			"<a|b|c> offsets",
		}},
}

func memberMoves(actors string) []string {
	return strings.Split(strings.ReplaceAll("A join, A join, A join data=<1|2>, A sync, A sync, A sync, "+
		"A sync generation=-1, A heartbeat <||generation=-1>, A leave, A store P offset=<1|2|3> <||generation=-1>, "+
		"c <store P|group|offsets>", "A", "<"+actors+">"), ", ")
}

var choice = regexp.MustCompile(`<[^>]*>`)

func generate(seed uint64, count int) (all []sequence) {
	const moves = 25
	for i := range count {
		r, f := rand.New(rand.NewPCG(seed, uint64(i))), families[i%len(families)]
		text := f.begin
		for range moves {
			text += "; " + strings.ReplaceAll(f.moves[r.IntN(len(f.moves))], "P", fmt.Sprint("t/", r.IntN(3)/2))
		}

		text = choice.ReplaceAllStringFunc(text+"; "+f.final, func(list string) string {
			choices := strings.Split(strings.Trim(list, "<>"), "|")
			return choices[r.IntN(len(choices))]
		})

		all = append(all, sequence{name: fmt.Sprint(f.name, " ", i), version: f.versions[r.IntN(len(f.versions))],
			steps: strings.Split(strings.ReplaceAll(text, " ;", ";"), "; "), generated: true})
	}

	return all
}

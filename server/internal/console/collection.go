package console

import (
	"bytes"

	pb "github.com/ostraka-db/ostraka/proto"
	"github.com/ostraka-db/ostraka/proto/redis"
	"github.com/ostraka-db/ostraka/proto/resp"
)

// How much of a collection is shown. The commands in previews ask for as many members.
const (
	membersShown   = 50
	memberBytesMax = 512
)

// previews say how the first members of each type are read.
var previews = map[string]struct {
	command, arguments string // around the key
	columns            []string
}{
	"list":   {"lrange", "0 49", []string{"Element"}},
	"set":    {"sscan", "0 count 50", []string{"Member"}},
	"hash":   {"hscan", "0 count 50", []string{"Field", "Value"}},
	"zset":   {"zrange", "0 49 withscores", []string{"Member", "Score"}},
	"stream": {"xrange", "- + count 50", []string{"ID", "Fields and values"}},
}

type collectionView struct {
	Type    string   `json:"type"`
	Length  int64    `json:"length"`
	Columns []string `json:"columns"`
	// Rows is empty if the first members are too large for a reply.
	Rows [][][]byte `json:"rows"`
}

func (c *Console) viewCollection(r *request, key []byte, info *pb.TTLResponse) (*collectionView, error) {
	preview := previews[info.GetType()]
	v := &collectionView{Type: info.GetType(), Length: info.GetLength(), Columns: preview.columns, Rows: [][][]byte{}}
	args := append([][]byte{[]byte(preview.command), key}, bytes.Fields([]byte(preview.arguments))...)
	p := redis.Program{Commands: resp.AppendCommand(nil, args...)}
	answer, err := c.cfg.Commands.Query(r.Context(), &pb.QueryRequest{Key: key, Program: p.Append(nil)})
	if err != nil {
		return nil, err
	}
	r.read = len(answer.GetReplies())
	reply, _, err := resp.Parse(answer.GetReplies())
	if err != nil {
		return nil, err
	}
	cells := cellsOf(info.GetType(), reply.Elements)
	for width := len(v.Columns); len(cells) >= width && len(v.Rows) < membersShown; cells = cells[width:] {
		v.Rows = append(v.Rows, cells[:width])
	}
	return v, nil
}

// cellsOf flattens the reply to a preview.
func cellsOf(collection string, reply []resp.Value) (cells [][]byte) {
	if (collection == "set" || collection == "hash") && len(reply) == 2 { // a cursor comes first
		reply = reply[1].Elements
	}
	add := func(cell []byte) { cells = append(cells, cell[:min(len(cell), memberBytesMax)]) }
	for _, v := range reply {
		if len(v.Elements) != 2 {
			add(v.Bytes)
			continue
		}
		var pairs [][]byte
		for _, text := range v.Elements[1].Elements {
			pairs = append(pairs, text.Bytes)
		}
		add(v.Elements[0].Bytes)
		add(bytes.Join(pairs, []byte(" ")))
	}
	return cells
}

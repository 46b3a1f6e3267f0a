package console

import (
	"bytes"
	"cmp"
	"strconv"

	pb "github.com/ostraka-db/ostraka/proto"
	"github.com/ostraka-db/ostraka/proto/redis"
	"github.com/ostraka-db/ostraka/proto/resp"
)

// How much of a collection is shown.
const (
	membersShown   = 50
	memberBytesMax = 512
)

type collectionView struct {
	Type    string   `json:"type"`
	Length  int64    `json:"length"`
	Columns []string `json:"columns"`
	// Rows is empty if the first members are too large for a reply.
	Rows [][][]byte `json:"rows"`
}

func (c *Console) viewCollection(r *request, key []byte, info *pb.TTLResponse) (*collectionView, error) {
	v := &collectionView{Type: info.GetType(), Length: info.GetLength(), Rows: [][][]byte{}}
	typ := redis.TypeNamed(v.Type)
	if typ == nil { // a newer node has answered
		return v, nil
	}
	v.Columns = typ.Columns
	reply, err := c.runQuery(r, key, typ.ReadFirst(key, membersShown)...)
	if err != nil {
		return nil, err
	}
	cells := cellsOf(reply.Elements)
	for width := len(v.Columns); len(cells) >= width && len(v.Rows) < membersShown; cells = cells[width:] {
		v.Rows = append(v.Rows, cells[:width])
	}
	return v, nil
}

// viewLongString returns as much of a string as is shown.
func (c *Console) viewLongString(r *request, key []byte) ([]byte, error) {
	reply, err := c.runQuery(r, key, []byte("getrange"), key, []byte("0"), []byte(strconv.Itoa(valueBytesMax-1)))
	return reply.Bytes, cmp.Or(err, reply.Err())
}

// runQuery runs a command that reads a key.
func (c *Console) runQuery(r *request, key []byte, args ...[]byte) (resp.Value, error) {
	p := redis.Program{Commands: resp.AppendCommand(nil, args...)}
	answer, err := c.cfg.Commands.Query(r.Context(), &pb.QueryRequest{Key: key, Program: p.Append(nil)})
	if err != nil {
		return resp.Value{}, err
	}
	r.read = len(answer.GetReplies())
	reply, _, err := resp.Parse(answer.GetReplies())
	return reply, err
}

// cellsOf flattens a reply with members.
func cellsOf(reply []resp.Value) (cells [][]byte) {
	if len(reply) == 2 && reply[0].Kind == resp.KindBulk && reply[1].Kind == resp.KindArray { // a cursor comes first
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

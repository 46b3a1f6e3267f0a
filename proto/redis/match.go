package redis

// Match reports whether s matches a glob pattern as Redis reads it: * ? [abc] [^a-z], and \ before a literal byte.
//
// Only the last star is ever retried, since whatever an earlier one could take, the last can take too. So the time is
// at most proportional to len(pattern) × len(s).
func Match(pattern, s []byte, foldCase bool) bool {
	if len(s) == 0 {
		return len(pattern) == 0 || string(pattern) == "*"
	}
	p, i := 0, 0
	afterStar, starEnd := -1, 0 // where to go on in pattern and in s if the last star takes one more byte
	for i < len(s) {
		if p < len(pattern) && pattern[p] == '*' {
			if p++; p == len(pattern) {
				return true
			}
			afterStar, starEnd = p, i
		} else if width := matchByte(pattern[p:], s[i], foldCase); width > 0 {
			p, i = p+width, i+1
		} else if afterStar >= 0 {
			starEnd++
			p, i = afterStar, starEnd
		} else {
			return false
		}
	}
	for p < len(pattern) && pattern[p] == '*' {
		p++
	}
	return p == len(pattern)
}

// matchByte returns the width of the pattern's first element if b matches it, and otherwise 0.
func matchByte(pattern []byte, b byte, foldCase bool) (width int) {
	switch {
	case len(pattern) == 0:
		return 0
	case pattern[0] == '?':
		return 1
	case pattern[0] == '[':
		return matchClass(pattern, b, foldCase)
	case pattern[0] == '\\' && len(pattern) > 1:
		width = 1
	}
	if fold(pattern[width], foldCase) != fold(b, foldCase) {
		return 0
	}
	return width + 1
}

// matchClass is matchByte for an element in brackets. The end of the pattern closes it too.
func matchClass(pattern []byte, b byte, foldCase bool) (width int) {
	p := 1
	negated := p < len(pattern) && pattern[p] == '^'
	if negated {
		p++
	}
	b = fold(b, foldCase)
	matched := false
	for ; p < len(pattern) && pattern[p] != ']'; p++ {
		low, high := pattern[p], pattern[p]
		if low == '\\' && p+1 < len(pattern) {
			p++
			low, high = pattern[p], pattern[p]
		} else if p+2 < len(pattern) && pattern[p+1] == '-' {
			p += 2
			low, high = min(low, pattern[p]), max(low, pattern[p])
		}
		matched = matched || fold(low, foldCase) <= b && b <= fold(high, foldCase)
	}
	if matched == negated {
		return 0
	}
	return min(p+1, len(pattern))
}

func fold(b byte, foldCase bool) byte {
	if foldCase {
		return lower(b)
	}
	return b
}

#include "textflag.h"

// warpedClock is clock_gettime(DI: id, SI: *timespec) for other processes: see clock_amd64.go. It runs wherever it is copied to, since it names no address.
// The constants of sixteen equal digits are replaced in the copy.
TEXT ·warpedClock<>(SB), NOSPLIT|NOFRAME, $0-0
	MOVL   $228, AX // clock_gettime, the system call
	SYSCALL
	TESTQ  AX, AX
	JNE    done
	CMPL   DI, $1
	JHI    done      // neither the wall clock, 0, nor the monotonic one, 1
	IMUL3Q $1000000000, 0(SI), AX
	ADDQ   8(SI), AX
	MOVQ   $0x1111111111111111, R9 // the wall clock's offset
	TESTL  DI, DI
	JEQ    add
	MOVQ   $0x2222222222222222, R8 // since when the rate is as it is
	MOVQ   $0x3333333333333333, R9 // what the monotonic clock had gained by then
	MOVQ   AX, DX
	SUBQ   R8, DX
	JLT    add
	MOVQ   $0x4444444444444444, R10 // the rate
	IMULQ  R10, DX
	SARQ   $20, DX
	ADDQ   DX, AX

add:
	ADDQ   R9, AX
	XORL   DX, DX
	MOVQ   $1000000000, CX
	DIVQ   CX
	MOVQ   AX, 0(SI)
	MOVQ   DX, 8(SI)
	XORL   AX, AX

done:
	RET
	MOVQ   $0x6666666666666666, AX // never reached: the end of what is copied

// func warpedClockCode() *byte
TEXT ·warpedClockCode(SB), NOSPLIT, $0-8
	LEAQ ·warpedClock<>(SB), AX
	MOVQ AX, ret+0(FP)
	RET

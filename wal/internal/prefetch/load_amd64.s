#include "textflag.h"

// func load(b []byte)
TEXT ·load(SB), NOSPLIT, $0-24
	MOVQ b_base+0(FP), AX
	MOVQ b_len+8(FP), BX
	ADDQ AX, BX

loop:
	CMPQ       AX, BX
	JAE        done
	PREFETCHT1 (AX)
	ADDQ       $64, AX // one cache line
	JMP        loop

done:
	RET

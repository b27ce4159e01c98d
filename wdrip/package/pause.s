# The pause container for linux/amd64: it holds a pod's namespaces open until the pod is deleted.
#
# This is the whole executable, including its ELF headers, so that no compiler, linker or C library affects
# its bytes. After a change, rebuild pause.bin with GNU binutils:
#
#     as --64 -o pause.o pause.s && objcopy -O binary -j .text pause.o pause.bin && rm pause.o

    .set BASE, 0x400000
    .set SYS_RT_SIGACTION, 13
    .set SYS_PAUSE, 34
    .set SYS_EXIT_GROUP, 231
    .set SIGINT, 2
    .set SIGTERM, 15
    .set SIGCHLD, 17
    .set SIG_IGN, 1
    .set SA_RESTORER, 0x04000000

    .macro sigaction signal, action
    mov $SYS_RT_SIGACTION, %eax
    mov $\signal, %edi
    lea \action(%rip), %rsi
    mov $0, %edx                        # do not return the old action
    mov $8, %r10d                       # the size of a signal mask
    syscall
    .endm

    .text
file:
    .ascii "\177ELF"
    .byte 2, 1, 1                       # 64 bit, little endian, version 1
    .zero 9
    .short 2, 62                        # ET_EXEC, EM_X86_64
    .long 1                             # version
    .quad BASE + start - file           # entry point
    .quad segments - file, 0            # offsets of the program and section headers
    .long 0                             # flags
    .short 64, 56, 2                    # size of this header; size and number of program headers
    .short 0, 0, 0                      # no sections

segments:
    .long 1, 5                          # PT_LOAD, readable and executable
    .quad 0, BASE, BASE                 # offset, virtual and physical address
    .quad end - file, end - file, 4096  # size in the file and in memory, alignment
    .long 0x6474e551, 6                 # PT_GNU_STACK, not executable
    .zero 48

# The kernel's struct sigaction: handler, flags, restorer, mask. On amd64, even a handler that never returns
# needs SA_RESTORER.
ignore:
    .quad SIG_IGN, 0, 0, 0
terminate:
    .quad BASE + exit - file, SA_RESTORER, 0, 0

start:
    # Where a pod shares its process namespace, orphans become children of this process. The kernel reaps
    # the children of a process that ignores SIGCHLD.
    sigaction SIGCHLD, ignore
    # Process 1 has no default signal actions. Without these, a pod would take its grace period to stop.
    sigaction SIGINT, terminate
    sigaction SIGTERM, terminate
sleep:
    mov $SYS_PAUSE, %eax
    syscall
    jmp sleep

exit:
    mov $SYS_EXIT_GROUP, %eax
    mov $0, %edi
    syscall
end:

/** Three panels of pods. */
export function Mark() {
  return (
    <svg class="mark" viewBox="0 0 24 24" aria-hidden="true">
      <path d="M7 2 5 8M13 2l-2 6M19 2l-2 6M8.500 9l-2 6M14.500 9l-2 6M20.500 9l-2 6M10 16l-2 6M16 16l-2 6M22 16l-2 6" />
    </svg>
  );
}

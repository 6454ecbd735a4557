export function Brand() {
  return (
    <span class="brand">
      <img src="/assets/favicon.svg" alt="" width={24} height={24} />
      Ringmain
    </span>
  );
}

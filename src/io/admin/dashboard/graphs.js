
// Shows the values of one step of a graph under the pointer, or as selected with the arrow keys.
{
  /**
   * @param {string} tag
   * @param {Partial<HTMLElement>} properties
   * @param {...(Node | string)} children
   */
  const create = (tag, properties, ...children) => {
    const element = Object.assign(document.createElement(tag), properties);
    element.append(...children);
    return element;
  };
  const cursor = create("div", { className: "graph-cursor", hidden: true });
  const tip = create("div", { className: "graph-tip", hidden: true });
  tip.setAttribute("role", "status");
  document.body.append(cursor, tip);
  // Disables the coarser tooltips that the server renders.
  document.documentElement.classList.add("graph-scripted");
  // The graph and step that the tooltip shows, if any.
  /** @type {{graph: HTMLElement, step: number} | undefined} */
  let shown;

  /**
   * Returns the legend entries of a graph, each with its values. An empty value is a gap.
   * @param {HTMLElement} graph
   */
  const readLayers = (graph) => {
    const entries = /** @type {NodeListOf<HTMLElement>} */ (graph.querySelectorAll("[data-values]"));
    return [...entries].map((entry) => ({
      key: /** @type {Element} */ (entry.querySelector(".graph-key")),
      name: entry.querySelector(".graph-name")?.textContent,
      values: /** @type {string} */ (entry.dataset.values).split(","),
    }));
  };

  /** @param {HTMLElement} graph */
  const countSteps = (graph) => /** @type {SVGSVGElement} */ (graph.querySelector(".graph-data")).viewBox.baseVal.width;

  /**
   * The bounding box of an SVG element can include its labels, so a grid line supplies the edges.
   * @param {HTMLElement} graph
   */
  const measurePlot = (graph) => {
    const lines = [...graph.querySelectorAll(".graph-grid")].map((line) => line.getBoundingClientRect());
    const { top, height } = lines[lines.length - 1];
    return { left: lines[0].left, width: lines[0].width, top, height };
  };

  const hide = () => {
    shown = undefined;
    cursor.hidden = tip.hidden = true;
  };

  /**
   * @param {HTMLElement} graph
   * @param {number} wanted
   */
  const show = (graph, wanted) => {
    const steps = countSteps(graph), step = Math.max(0, Math.min(steps - 1, wanted));
    shown = { graph, step };
    const time = new Date(1000 * (Number(graph.dataset.start) + step * Number(graph.dataset.step))).toISOString();
    const rows = readLayers(graph).reverse().filter(({ values }) => values[step]).map(({ key, name, values }) => create(
      "div", {}, key.cloneNode(), `${name} `,
      create("b", {}, Number(values[step]).toLocaleString("en-US")),
    ));
    tip.replaceChildren(create("b", {}, `${time.slice(0, 10)} ${time.slice(11, 19)} UTC`), ...(rows.length ? rows : [create("div", {}, "No data")]));
    cursor.hidden = tip.hidden = false;
    const { left, top, width, height } = measurePlot(graph);
    const x = left + width * (step + 0.5) / steps;
    Object.assign(cursor.style, { left: `${x}px`, top: `${top}px`, height: `${height}px` });
    const tipLeft = x > left + width / 2 ? x - 12 - tip.offsetWidth : x + 12;
    /** @type {(position: number, limit: number) => string} */
    const fit = (position, limit) => `${Math.max(8, Math.min(position, limit - 8))}px`;
    Object.assign(tip.style, { left: fit(tipLeft, innerWidth - tip.offsetWidth), top: fit(top, innerHeight - tip.offsetHeight) });
  };

  /** @param {Event} event */
  const findGraph = ({ target }) => {
    if (!(target instanceof Element) || target.closest(".graph-mark")) return null;
    return /** @type {HTMLElement | null | undefined} */ (target.closest(".graph-plot")?.closest(".graph"));
  };

  /** @param {PointerEvent} event */
  const followPointer = (event) => {
    const graph = findGraph(event);
    if (!graph) return hide();
    const { left, width } = measurePlot(graph);
    show(graph, Math.floor(countSteps(graph) * (event.clientX - left) / width));
  };
  document.addEventListener("pointermove", followPointer);
  document.addEventListener("pointerdown", followPointer);
  document.documentElement.addEventListener("pointerleave", (event) => event.pointerType === "touch" || hide());
  document.addEventListener("keydown", (event) => {
    if (event.key === "Escape") return hide();
    const graph = findGraph(event);
    if (!graph || event.altKey || event.metaKey) return;
    const steps = countSteps(graph), step = shown?.graph === graph ? shown.step : steps, stride = event.shiftKey ? 10 : 1;
    const wanted = { ArrowLeft: step - stride, ArrowRight: step + stride, Home: 0, End: steps }[event.key];
    if (wanted === undefined) return;
    event.preventDefault();
    show(graph, wanted);
  });
  document.addEventListener("focusout", (event) => findGraph(event) === shown?.graph && hide());
  addEventListener("scroll", hide, { passive: true });
  document.addEventListener("dashboard:refreshed", () => shown?.graph.isConnected ? show(shown.graph, shown.step) : hide());
}
